"""`aws-sdk:s3` tasks and map runs on SeaweedFS, an S3 server that checks signatures and checksums, over TLS."""

import boto3
import pytest
from backup.test_s3 import SECRET, Bucket
from rig import HOST, Cluster, is_listening, until

from .aws import Sdk, TaskError
from .datasets import Maps, check_streams
from .states import StepFunctions
from .test_aws import check_objects

pytestmark = pytest.mark.long


def test_objects_are_stored_listed_and_deleted_and_the_server_checks_each_request(binary, folder, ca):
    server = Bucket(folder, ca)
    server.start()
    until("S3 listens", lambda: is_listening(server.port))
    url = f"https://{HOST}:{server.port}"
    s3 = boto3.Session("backups", SECRET, region_name="us-east-1").client("s3", endpoint_url=url, verify=str(ca.cert()))
    s3.delete_object(Bucket="vault", Key="prod/000/first")

    def sdk_with(name: str, secret: str) -> Sdk:
        service = f'[workflows.aws.services.s3]\nendpoint = "{url}"\naccess_key_id = "backups"\nsecret_access_key = "{secret}"'
        (folder / name).mkdir()
        return Sdk(StepFunctions(Cluster(binary, folder / name, 1, settings=f'[workflows]\nca_file = "{ca.cert()}"\n{service}').up()))

    sdk = sdk_with("right", SECRET)
    check_objects(sdk, s3, "vault")
    check_streams(Maps(sdk.api, s3, "vault"))
    with pytest.raises(TaskError, match="^S3.S3Exception: .*Status Code: 400"):
        sdk("s3:putObject", Bucket="vault", Key="k", Body="b", ContentMD5="1B2M2Y8AsgTpgAmY7PhCfg==")
    with pytest.raises(TaskError, match="^S3.S3Exception: .*signature.*Status Code: 403"):
        sdk_with("wrong", "guess")("s3:listObjectsV2", Bucket="vault")
