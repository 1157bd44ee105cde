// Uses the AWS SDK for JavaScript v3 at its default settings. The environment gives the endpoint and key.
import assert from "node:assert/strict";
import { createReadStream, readFileSync } from "node:fs";
import { S3, GetObjectCommand, PutObjectCommand, UploadPartCommand, paginateListObjectsV2 } from "@aws-sdk/client-s3";
import { Upload } from "@aws-sdk/lib-storage";
import { getSignedUrl } from "@aws-sdk/s3-request-presigner";

const [client, path, Bucket] = [new S3(), process.argv[2], "data"];
const data = readFileSync(path);

async function send(command, options) {
  const response = await fetch(await getSignedUrl(client, command), options);
  assert.equal(response.status, 200, await response.clone().text());
  return response;
}

await client.putObject({ Bucket, Key: "single", Body: createReadStream(path) });
await client.putObject({ Bucket, Key: "empty", Body: "" });
await new Upload({ client, params: { Bucket, Key: "parts", Body: createReadStream(path) } }).done();
for (const Key of ["single", "parts"]) {
  const { Body } = await client.getObject({ Bucket, Key });
  assert.ok(data.equals(await Body.transformToByteArray()), Key);
}

const presigned = { Bucket, Key: "presigned" };
await send(new PutObjectCommand({ ...presigned, Metadata: { note: "a b" } }), { method: "PUT", body: "by URL" });
const download = await send(new GetObjectCommand(presigned));
assert.deepEqual([await download.text(), download.headers.get("x-amz-meta-note")], ["by URL", "a b"]);

const upload = { Bucket, Key: "old/parts" };
upload.UploadId = (await client.createMultipartUpload(upload)).UploadId;
const part = await send(new UploadPartCommand({ ...upload, PartNumber: 1 }), { method: "PUT", body: "part" });
const Parts = [{ PartNumber: 1, ETag: part.headers.get("etag") }];
await client.completeMultipartUpload({ ...upload, MultipartUpload: { Parts } });
await client.copyObject({ Bucket, Key: "old/copy", CopySource: "data/old/parts" });

const { Versions } = await client.listObjectVersions({ Bucket, Prefix: "old/" });
assert.deepEqual(Versions.map(({ Size }) => Size), [4, 4]);
await client.deleteObjects({ Bucket, Delete: { Objects: Versions.map(({ Key, VersionId }) => ({ Key, VersionId })) } });
await assert.rejects(client.getObject({ Bucket, Key: "old/copy" }), { name: "NoSuchKey", Key: "old/copy" });

const keys = [];
for await (const page of paginateListObjectsV2({ client, pageSize: 3 }, { Bucket })) {
  keys.push(...page.Contents.map(({ Key }) => Key));
}
assert.deepEqual(keys, ["empty", "parts", "presigned", "single"]);
