//! The table of supported operations. All others answer `NotImplemented`.

mod bucket;
mod bucket_tagging;
mod complete;
mod copy;
mod delete;
mod get;
mod list;
mod multipart;
mod object_attributes;
mod paging;
pub(crate) mod post;
mod put;
mod tagging;
mod versions;

use crate::call::{Call, Shared};
use crate::storage;
use s3s::{S3, S3Request, S3Response, S3Result, dto};
use std::sync::Arc;

pub(crate) struct Operations(pub Arc<Shared>);

macro_rules! operations {
    ($($name:ident: $module:ident::$method:ident($input:ident) -> $output:ident;)*) => {
        pub(crate) const NAMES: &[&str] = &[$(stringify!($name)),*];

        #[async_trait::async_trait]
        impl S3 for Operations {$(
            async fn $method(&self, request: S3Request<dto::$input>) -> S3Result<S3Response<dto::$output>> {
                let (call, input) = Call::split(&self.0, request);
                Box::pin(storage::check(&call)).await?;
                call.exchange.set_running();
                let output = Box::pin($module::$method(&call, input)).await;
                output.map(S3Response::new).inspect_err(|error| call.exchange.set_error_fields(error))
            }
        )*}
    };
}

operations! {
    ListBuckets: bucket::list_buckets(ListBucketsInput) -> ListBucketsOutput;
    HeadBucket: bucket::head_bucket(HeadBucketInput) -> HeadBucketOutput;
    GetBucketLocation: bucket::get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput;
    CreateBucket: bucket::create_bucket(CreateBucketInput) -> CreateBucketOutput;
    DeleteBucket: bucket::delete_bucket(DeleteBucketInput) -> DeleteBucketOutput;
    GetBucketTagging: bucket_tagging::get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput;
    PutBucketTagging: bucket_tagging::put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput;
    DeleteBucketTagging: bucket_tagging::delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput;
    GetBucketVersioning: versions::get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput;
    GetObjectLockConfiguration:
        versions::get_object_lock_configuration(GetObjectLockConfigurationInput) -> GetObjectLockConfigurationOutput;
    ListObjectVersions: versions::list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput;
    ListObjects: list::list_objects(ListObjectsInput) -> ListObjectsOutput;
    ListObjectsV2: list::list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output;
    GetObject: get::get_object(GetObjectInput) -> GetObjectOutput;
    HeadObject: get::head_object(HeadObjectInput) -> HeadObjectOutput;
    GetObjectAttributes:
        object_attributes::get_object_attributes(GetObjectAttributesInput) -> GetObjectAttributesOutput;
    PutObject: put::put_object(PutObjectInput) -> PutObjectOutput;
    CopyObject: copy::copy_object(CopyObjectInput) -> CopyObjectOutput;
    UploadPartCopy: copy::upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput;
    DeleteObject: delete::delete_object(DeleteObjectInput) -> DeleteObjectOutput;
    DeleteObjects: delete::delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput;
    GetObjectTagging: tagging::get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput;
    PutObjectTagging: tagging::put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput;
    DeleteObjectTagging: tagging::delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput;
    CreateMultipartUpload:
        multipart::create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput;
    UploadPart: multipart::upload_part(UploadPartInput) -> UploadPartOutput;
    AbortMultipartUpload: multipart::abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput;
    ListParts: multipart::list_parts(ListPartsInput) -> ListPartsOutput;
    ListMultipartUploads: multipart::list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput;
    CompleteMultipartUpload:
        complete::complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput;
}
