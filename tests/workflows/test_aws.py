"""`aws-sdk:` tasks on the common actions of each main service, with moto behind them."""

from __future__ import annotations

import json
import re

import pytest
from rig import Cluster

from .aws import Sdk, TaskError
from .states import sequence, task

TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{3})?Z")


@pytest.fixture(scope="module")
def cluster(binary, moto, module_folder):
    return Cluster(binary, module_folder, 1, settings=moto.toml).up()


@pytest.fixture
def sdk(api):
    return Sdk(api)


def create_table(sdk: Sdk, name: str) -> dict:
    key = {"KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}], "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}]}
    return sdk("dynamodb:createTable", TableName=name, BillingMode="PAY_PER_REQUEST", **key)["TableDescription"]


def test_a_definition_writes_an_item_and_reads_it_back(api, sdk, moto):
    assert TIME.fullmatch(create_table(sdk, "sdk-orders")["CreationDateTime"])
    item = {"id": {"S.$": "$.id"}, "total": {"N": "12345678901234567890.5"}, "paid": {"BOOL": True}, "tags": {"SS": ["a"]}, "raw": {"B": "text"}}
    put = task("aws-sdk:dynamodb:putItem", Parameters={"TableName": "sdk-orders", "Item": item}, ResultPath=None)
    get = task("aws-sdk:dynamodb:getItem", Parameters={"TableName": "sdk-orders", "Key": {"id": {"S.$": "$.id"}}})
    ended = api.ended(api.begin(api.create("orders", sequence(put, get)), "run", {"id": "o1"}))
    read = {"id": {"S": "o1"}, "total": {"N": "12345678901234567890.5"}, "paid": {"Bool": True}, "tags": {"Ss": ["a"]}, "raw": {"B": "text"}}
    assert json.loads(ended["output"])["Item"] == read
    assert moto.client("dynamodb").get_item(TableName="sdk-orders", Key={"id": {"S": "o1"}})["Item"]["raw"] == {"B": b"text"}
    sdk("dynamodb:putItem", TableName="sdk-orders", Item=read)  # a result is fit to be a parameter


def test_dynamodb_pages_and_names_its_errors(api, sdk):
    create_table(sdk, "sdk-pages")
    sdk("dynamodb:batchWriteItem", RequestItems={"sdk-pages": [{"PutRequest": {"Item": {"id": {"S": str(n)}}}} for n in range(4)]})
    sdk("dynamodb:transactWriteItems", TransactItems=[{"Put": {"TableName": "sdk-pages", "Item": {"id": {"S": "4"}}}}])
    # The last page has no key, and `null` stands for none.
    scan = {"TableName": "sdk-pages", "Limit": 2, "ExclusiveStartKey": "{% $from %}"}
    note = {"from": "{% $exists($states.result.LastEvaluatedKey) ? $states.result.LastEvaluatedKey : null %}",
            "ids": "{% $append($ids, $states.result.Items.id.S) %}"}
    states = {
        "Begin": {"Type": "Pass", "Assign": {"from": None, "ids": []}, "Next": "Scan"},
        "Scan": task("aws-sdk:dynamodb:scan", Arguments=scan, Assign=note, Next="More"),
        "More": {"Type": "Choice", "Choices": [{"Condition": "{% $from != null %}", "Next": "Scan"}], "Default": "End"},
        "End": {"Type": "Succeed", "Output": "{% $sort($ids) %}"},
    }
    ended = api.ended(api.begin(api.create("pages", {"QueryLanguage": "JSONata", "StartAt": "Begin", "States": states}), "run"))
    assert json.loads(ended["output"]) == list("01234")
    assert sdk("dynamodb:query", TableName="sdk-pages", KeyConditionExpression="id = :id", ExpressionAttributeValues={":id": {"S": "1"}})["Count"] == 1
    with pytest.raises(TaskError, match=r"^DynamoDb.ResourceNotFoundException: .* \(Service: DynamoDb, Status Code: 400, Request ID: \w[\w-]+\)$"):
        sdk("dynamodb:scan", TableName="sdk-none")
    with pytest.raises(TaskError, match="^DynamoDb.ConditionalCheckFailedException"):
        sdk("dynamodb:putItem", TableName="sdk-pages", Item={"id": {"S": "1"}}, ConditionExpression="attribute_not_exists(id)")
    with pytest.raises(TaskError, match="^DynamoDb.DynamoDbException"):
        sdk("dynamodb:putItem", TableName="sdk-pages", Item={"other": {"S": "1"}})


def check_objects(sdk: Sdk, s3, bucket: str) -> None:
    """S3's common actions on an empty bucket. `s3` is boto3's client."""
    odd = "a b/c+d%2F&<é>?.txt"
    assert sdk("s3:putObject", Bucket=bucket, Key=odd, Body={"n": 1}, Metadata={"by": "me"}, ContentType="application/json")["ETag"]
    assert s3.get_object(Bucket=bucket, Key=odd)["Body"].read() == b'{"n":1}'
    got = sdk("s3:getObject", Bucket=bucket, Key=odd)
    assert (got["Body"], got["Metadata"], got["ContentLength"], got["ContentType"]) == ('{"n":1}', {"by": "me"}, 7, "application/json")
    assert TIME.fullmatch(got["LastModified"])
    assert sdk("s3:getObject", Bucket=bucket, Key=odd, Range="bytes=1-3")["Body"] == '"n"'
    for algorithm in ("CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256"):
        sdk("s3:putObject", Bucket=bucket, Key="text", Body="words", ChecksumAlgorithm=algorithm)
    assert sdk("s3:getObject", Bucket=bucket, Key="text")["Body"] == '"words"'
    assert sdk("s3:copyObject", Bucket=bucket, Key="copy", CopySource=f"{bucket}/text")["CopyObjectResult"]["ETag"]
    assert sdk("s3:headObject", Bucket=bucket, Key="copy")["ContentLength"] == 7

    upload = {"Bucket": bucket, "Key": "parts", "UploadId": sdk("s3:createMultipartUpload", Bucket=bucket, Key="parts")["UploadId"]}
    part = sdk("s3:uploadPart", PartNumber=1, Body=[1], **upload)
    sdk("s3:completeMultipartUpload", MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}, **upload)

    first = sdk("s3:listObjectsV2", Bucket=bucket, MaxKeys=3)
    rest = sdk("s3:listObjectsV2", Bucket=bucket, ContinuationToken=first["NextContinuationToken"])
    keys = [listed["Key"] for page in (first, rest) for listed in page["Contents"]]
    assert (keys, first["IsTruncated"], rest["IsTruncated"]) == ([odd, "copy", "parts", "text"], True, False)
    assert len(sdk("s3:deleteObjects", Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys]})["Deleted"]) == 4
    for action in ("getObject", "headObject"):
        with pytest.raises(TaskError, match="^S3.NoSuchKeyException: .*Service: S3, Status Code: 404"):
            sdk(f"s3:{action}", Bucket=bucket, Key=odd)
    with pytest.raises(TaskError, match="^S3.NoSuchBucketException"):
        sdk("s3:listObjectsV2", Bucket="sdk-none")
    s3.put_object(Bucket=bucket, Key="large", Body=bytes(3 << 20))
    with pytest.raises(TaskError, match="^States.DataLimitExceeded"):
        sdk("s3:getObject", Bucket=bucket, Key="large")


def test_s3(sdk, moto):
    sdk("s3:createBucket", Bucket="sdk-objects", CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
    assert sdk("s3:getBucketLocation", Bucket="sdk-objects") == {"LocationConstraint": "eu-west-1"}
    check_objects(sdk, moto.client("s3"), "sdk-objects")


def test_messages_reach_a_queue_from_sqs_sns_and_eventbridge(sdk):
    url = sdk("sqs:createQueue", QueueName="sdk-queue")["QueueUrl"]
    queue = sdk("sqs:getQueueAttributes", QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
    assert sdk("sqs:sendMessage", QueueUrl=url, MessageBody={"from": "sqs"})["Md5OfMessageBody"]
    topic = sdk("sns:createTopic", Name="sdk-topic")["TopicArn"]
    sdk("sns:subscribe", TopicArn=topic, Protocol="sqs", Endpoint=queue, Attributes={"RawMessageDelivery": "true"})
    sdk("sns:publish", TopicArn=topic, Message={"from": "sns"}, MessageAttributes={"a": {"DataType": "String", "StringValue": "b&c"}})
    sdk("eventbridge:putRule", Name="sdk-rule", EventPattern={"source": ["sdk"]})
    sdk("eventbridge:putTargets", Rule="sdk-rule", Targets=[{"Id": "1", "Arn": queue}])
    assert sdk("eventbridge:putEvents", Entries=[{"Source": "sdk", "DetailType": "t", "Detail": {"from": "events"}}])["FailedEntryCount"] == 0
    bodies = [json.loads(message["Body"]) for message in sdk("sqs:receiveMessage", QueueUrl=url, MaxNumberOfMessages=10)["Messages"]]
    assert sorted(body.get("detail", body)["from"] for body in bodies) == ["events", "sns", "sqs"]
    with pytest.raises(TaskError, match="^Sqs.QueueDoesNotExistException"):
        sdk("sqs:sendMessage", QueueUrl=f"{url}-none", MessageBody="m")
    with pytest.raises(TaskError, match="^Sns.NotFoundException"):
        sdk("sns:getTopicAttributes", TopicArn=f"{topic}-none")


def test_parameters_secrets_and_streams(sdk):
    for number in range(3):
        sdk("ssm:putParameter", Name=f"/sdk/{number}", Value=number, Type="String")
    assert sdk("ssm:getParameter", Name="/sdk/1")["Parameter"]["Value"] == "1"
    first = sdk("ssm:getParametersByPath", Path="/sdk", MaxResults=2)
    assert len(sdk("ssm:getParametersByPath", Path="/sdk", NextToken=first["NextToken"])["Parameters"]) == 1
    with pytest.raises(TaskError, match="^Ssm.ParameterNotFoundException"):
        sdk("ssm:getParameter", Name="/sdk/none")
    arn = sdk("secretsmanager:createSecret", Name="sdk-secret", SecretString={"password": "p"})["Arn"]
    assert sdk("secretsmanager:getSecretValue", SecretId=arn)["SecretString"] == '{"password":"p"}'
    sdk("kinesis:createStream", StreamName="sdk-stream", ShardCount=1)
    shard = sdk("kinesis:putRecord", StreamName="sdk-stream", PartitionKey="k", Data={"n": 1})["ShardId"]
    start = sdk("kinesis:getShardIterator", StreamName="sdk-stream", ShardId=shard, ShardIteratorType="TRIM_HORIZON")
    assert sdk("kinesis:getRecords", **start)["Records"][0]["Data"] == '{"n":1}'
    sdk("cloudwatch:putMetricData", Namespace="sdk", MetricData=[{"MetricName": "m", "Value": 1.5, "Timestamp": "2027-01-15T08:00:00Z"}])
    assert sdk("cloudwatch:listMetrics", Namespace="sdk")["Metrics"][0]["MetricName"] == "m"


def test_containers_databases_and_queries(sdk):
    cluster = sdk("ecs:createCluster", ClusterName="sdk-cluster")["Cluster"]["ClusterArn"]
    assert sdk("ecs:listTasks", Cluster=cluster) == {"TaskArns": []}
    with pytest.raises(TaskError, match="^Ecs.ClusterNotFoundException"):
        sdk("ecs:deleteCluster", Cluster="sdk-none")
    sdk("glue:createDatabase", DatabaseInput={"Name": "sdk-database"})
    assert sdk("glue:getDatabase", Name="sdk-database")["Database"]["Name"] == "sdk-database"
    query = sdk("athena:startQueryExecution", QueryString="SELECT 1", ResultConfiguration={"OutputLocation": "s3://sdk-results/"})
    assert sdk("athena:getQueryExecution", **query)["QueryExecution"]["Query"] == "SELECT 1"
    assert sdk("bedrock:listCustomModels")["ModelSummaries"] == []
    with pytest.raises(TaskError, match="^Lambda.ResourceNotFoundException"):
        sdk("lambda:getFunction", FunctionName="sdk-none")
    volume = sdk("ec2:createVolume", AvailabilityZone="us-east-1a", Size=8)["VolumeId"]
    sdk("ec2:createTags", Resources=[volume], Tags=[{"Key": "by", "Value": "sdk"}])
    [found] = sdk("ec2:describeVolumes", Filters=[{"Name": "tag:by", "Values": ["sdk"]}])["Volumes"]
    assert (found["VolumeId"], found["Size"], found["Encrypted"]) == (volume, 8, False)
    with pytest.raises(TaskError, match="^Ec2.Ec2Exception: .*vol-0"):
        sdk("ec2:deleteVolume", VolumeId="vol-0")
    with pytest.raises(TaskError, match="^Rds.DbInstanceNotFoundException"):
        sdk("rds:describeDBInstances", DbInstanceIdentifier="sdk-none")


def test_the_role_of_a_state_serves_its_task_and_its_undo(api, sdk, moto):
    """moto keeps the resources of each account apart."""
    credentials = {"RoleArn": "arn:aws:iam::210987654321:role/other"}
    other = Sdk(api, Credentials=credentials)
    assert [caller("sts:getCallerIdentity")["Account"] for caller in (sdk, other)] == ["123456789012", "210987654321"]
    undo = {"Resource": "arn:aws:states:::aws-sdk:ssm:putParameter", "Parameters": {"Name": "/sdk-undone", "Value": "v", "Type": "String"}}
    put = task("aws-sdk:ssm:putParameter", Parameters={**undo["Parameters"], "Name": "/sdk-done"}, Credentials=credentials, Compensate=undo)
    api.ended(api.begin(api.create("roles", sequence(put, {"Type": "Fail"})), "run"))
    names = ["/sdk-done", "/sdk-undone"]
    assert [len(caller("ssm:getParameters", Names=names)["Parameters"]) for caller in (sdk, other)] == [0, 2]
    for action in ("assumeRole", "getSessionToken"):
        with pytest.raises(TaskError, match="^Quorate.Unsupported"):
            sdk(f"sts:{action}")
