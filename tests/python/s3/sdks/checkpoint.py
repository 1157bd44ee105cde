"""Uses s3torchconnector at its default settings. The environment gives the key."""

import os

import torch
from s3torchconnector import S3Checkpoint, S3IterableDataset, S3MapDataset

location = {"region": os.environ["AWS_DEFAULT_REGION"], "endpoint": os.environ["AWS_ENDPOINT_URL"]}
checkpoint, weights = S3Checkpoint(**location), torch.arange(5_000_000, dtype=torch.float32)
with checkpoint.writer("s3://data/model.pt") as writer:
    torch.save(weights, writer)
with checkpoint.reader("s3://data/model.pt") as reader:
    assert torch.equal(torch.load(reader), weights)

for kind in [S3MapDataset, S3IterableDataset]:
    dataset = kind.from_prefix("s3://data/set/", **location)
    assert {item.key: item.read() for item in dataset} == {"set/_SUCCESS": b"", "set/a b": b"sample"}
# Without a listing, the reader learns the size from the error for its first range.
assert S3MapDataset.from_objects("s3://data/set/_SUCCESS", **location)[0].read() == b""
