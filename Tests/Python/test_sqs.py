"""The SQS endpoint of a real node, used through unmodified boto3 with access keys."""

import concurrent.futures
import contextlib
import hashlib
import threading

import pytest
from clusters import Nodes
from harness import free_port

with contextlib.suppress(ModuleNotFoundError):
    import boto3
    import botocore.config
    import botocore.exceptions


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory):
    nodes = Nodes(tmp_path_factory.mktemp("sqs"), ["a"])
    address = f"127.0.0.1:{free_port()}"
    nodes.start("a", options=["--sqs", address])
    try:
        nodes.wait_until_healthy()
        yield nodes, f"http://{address}"
    finally:
        nodes.kill("a")


@pytest.fixture
def connect(endpoint, monkeypatch):
    """Returns a function that creates an access key and a client that uses it."""
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    nodes, url = endpoint

    def connect(name, scopes, secret=None, **fields):
        key = nodes.call("POST", f"/api/tokens/{name}", {"scopes": scopes, "aws": True, **fields})
        return boto3.client(
            "sqs",
            endpoint_url=url,
            region_name="eu-west-1",
            aws_access_key_id=key["access_key_id"],
            aws_secret_access_key=secret or key["token"],
            config=botocore.config.Config(retries={"max_attempts": 0}, proxies={}),
        )

    return connect


def error_code(action, **parameters):
    with pytest.raises(botocore.exceptions.ClientError) as raised:
        action(**parameters)
    return raised.value.response["Error"]["Code"]


def test_send_receive_and_delete(endpoint, connect):
    sqs = connect("admin", ["admin"])
    url = sqs.create_queue(QueueName="Orders")["QueueUrl"]
    body, attributes = 'é <&> "\r\n', {"raw": {"DataType": "Binary", "BinaryValue": b"\0\xff"}}
    id = sqs.send_message(QueueUrl=url, MessageBody=body, MessageAttributes=attributes)["MessageId"]
    [message] = sqs.receive_message(QueueUrl=url, MessageAttributeNames=["All"])["Messages"]
    assert (message["MessageId"], message["Body"], message["MessageAttributes"]) == (id, body, attributes)
    assert message["MD5OfBody"] == hashlib.md5(body.encode()).hexdigest()
    assert endpoint[0].task(id)["status"] == "processing"
    sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
    counts = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
    assert counts["ApproximateNumberOfMessages"] == counts["ApproximateNumberOfMessagesNotVisible"] == "0"
    with pytest.raises(sqs.exceptions.QueueDoesNotExist):
        sqs.get_queue_url(QueueName="orders")


def test_access_key_is_limited_to_its_scopes_and_queues(connect):
    admin, shop = connect("owner", ["admin"]), connect("shop", ["submit"], queues=["shop-*"])
    allowed, other = (admin.create_queue(QueueName=name)["QueueUrl"] for name in ("shop-mail", "billing"))
    assert shop.list_queues()["QueueUrls"] == [allowed] == [shop.create_queue(QueueName="shop-mail")["QueueUrl"]]
    shop.send_message(QueueUrl=allowed, MessageBody="m")
    assert error_code(shop.send_message, QueueUrl=other, MessageBody="m") == "AccessDenied"
    assert error_code(shop.receive_message, QueueUrl=allowed) == "AccessDenied"
    assert error_code(shop.purge_queue, QueueUrl=allowed) == "AccessDenied"
    assert error_code(shop.create_queue, QueueName="shop-new") == "AccessDenied"
    assert error_code(connect("typo", ["admin"], secret="wrong").list_queues) == "SignatureDoesNotMatch"


def test_revoking_a_key_ends_its_long_poll(endpoint, connect):
    nodes, _ = endpoint
    url = connect("creator", ["admin"]).create_queue(QueueName="idle")["QueueUrl"]
    consumer = connect("consumer", ["work"])
    is_sending = threading.Event()
    consumer.meta.events.register("before-send", lambda **_: is_sending.set())
    with concurrent.futures.ThreadPoolExecutor() as pool:
        poll = pool.submit(error_code, consumer.receive_message, QueueUrl=url, WaitTimeSeconds=20)
        assert is_sending.wait(30)
        # Creating a key takes a commit, during which the poll reaches the node.
        connect("unrelated", ["work"])
        nodes.call("DELETE", "/api/tokens/consumer")
        assert poll.result(timeout=15) == "InvalidClientTokenId"
