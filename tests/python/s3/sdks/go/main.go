// Uses the AWS SDK for Go v2 at its default settings. The environment gives the endpoint, key and certificate.
package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/feature/s3/manager"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func check(holds bool, what string) {
	if !holds {
		log.Panic("unexpected ", what)
	}
}

func main() {
	ctx, bucket, data := context.Background(), aws.String("data"), must(os.ReadFile(os.Args[1]))
	client := s3.NewFromConfig(must(config.LoadDefaultConfig(ctx)))
	put := func(key string, body []byte) *s3.PutObjectInput {
		return &s3.PutObjectInput{Bucket: bucket, Key: &key, Body: bytes.NewReader(body)}
	}

	must(client.PutObject(ctx, put("single", data)))
	must(client.PutObject(ctx, put("empty", nil)))
	must(manager.NewUploader(client).Upload(ctx, put("parts", data)))
	for _, key := range []string{"single", "parts"} {
		object := must(client.GetObject(ctx, &s3.GetObjectInput{Bucket: bucket, Key: &key}))
		check(bytes.Equal(must(io.ReadAll(object.Body)), data), key)
	}
	for key, size := range map[string]int{"parts": len(data), "empty": 0} {
		buffer := manager.NewWriteAtBuffer(nil)
		_, err := manager.NewDownloader(client).Download(ctx, buffer, &s3.GetObjectInput{Bucket: bucket, Key: &key})
		// S3 also answers 416 to the downloader's range on an empty object.
		check((err == nil || size == 0) && bytes.Equal(buffer.Bytes(), data[:size]), "download of "+key)
	}

	signed := must(s3.NewPresignClient(client).PresignPutObject(ctx, put("presigned", nil)))
	request := must(http.NewRequest(signed.Method, signed.URL, bytes.NewReader([]byte("by URL"))))
	request.Header = signed.SignedHeader
	check(must(client.Options().HTTPClient.Do(request)).StatusCode == http.StatusOK, "status of a presigned PUT")

	attributes := must(client.GetObjectAttributes(ctx, &s3.GetObjectAttributesInput{
		Bucket: bucket, Key: aws.String("single"), ObjectAttributes: types.ObjectAttributes("").Values(),
	}))
	check(*attributes.ObjectSize == int64(len(data)) && attributes.Checksum != nil, "attributes")

	must(client.CopyObject(ctx, &s3.CopyObjectInput{Bucket: bucket, Key: aws.String("old/copy"), CopySource: aws.String("data/presigned")}))
	for _, version := range must(client.ListObjectVersions(ctx, &s3.ListObjectVersionsInput{Bucket: bucket, Prefix: aws.String("old/")})).Versions {
		must(client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: bucket, Key: version.Key, VersionId: version.VersionId}))
	}
	_, err := client.GetObject(ctx, &s3.GetObjectInput{Bucket: bucket, Key: aws.String("old/copy")})
	check(errors.As(err, new(*types.NoSuchKey)), "error for a deleted key")
}
