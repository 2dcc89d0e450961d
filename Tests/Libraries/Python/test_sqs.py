"""The SQS endpoint of a real node, used through unmodified boto3 with access keys."""

import concurrent.futures
import contextlib
import hashlib
import json
import subprocess
import threading

import pytest
from clusters import Nodes
from harness import BINARY, free_port, until

pytestmark = pytest.mark.second_tier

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

    def connect(name, scopes, secret=None, retry_mode=None, **fields):
        key = nodes.call("POST", f"/api/tokens/{name}", {"scopes": scopes, "aws": True, **fields})
        return boto3.client(
            "sqs",
            endpoint_url=url,
            region_name="eu-west-1",
            aws_access_key_id=key["access_key_id"],
            aws_secret_access_key=secret or key["token"],
            config=botocore.config.Config(retries={"mode": retry_mode} if retry_mode else {"max_attempts": 0}, proxies={}),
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


def test_prefix_pattern_does_not_match_the_hash_in_a_queue_name(connect):
    admin, shop = connect("namer", ["admin"]), connect("prefixed", ["submit", "work"], queues=["shop-*"])
    denied, allowed = (admin.create_queue(QueueName=name)["QueueUrl"] for name in ("Shop", "Shop-Orders"))
    assert error_code(shop.send_message, QueueUrl=denied, MessageBody="m") == "AccessDenied"
    assert error_code(shop.receive_message, QueueUrl=denied) == "AccessDenied"
    assert {denied, allowed} & set(shop.list_queues()["QueueUrls"]) == {allowed}


def test_prefix_pattern_of_an_http_token_does_not_match_the_hash_in_a_queue_name(endpoint, connect):
    nodes, _ = endpoint
    admin = connect("http-namer", ["admin"])
    token = nodes.call("POST", "/api/tokens/http-prefixed", {"scopes": ["submit"], "queues": ["shop-*"]})["token"]
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}

    def submission_status(name):
        id = admin.send_message(QueueUrl=admin.create_queue(QueueName=name)["QueueUrl"], MessageBody="m")["MessageId"]
        return nodes.send("POST", "/api/tasks", {"task_type": "noop", "queue": nodes.task(id)["queue"]}, headers=headers)[0]

    assert (submission_status("Shop"), submission_status("Shop-Orders")) == (403, 202)


@pytest.mark.parametrize(("name", "is_waiting"), [("Depot", False), ("Store", True)])
def test_a_worker_loses_access_to_a_name_when_an_sqs_queue_is_stored_under_it(endpoint, connect, name, is_waiting):
    nodes, _ = endpoint
    admin, stem = connect(f"creator-{name.lower()}", ["admin"]), name.lower()
    stored = f"{stem}-{hashlib.sha256(name.encode()).hexdigest()[:8]}"
    token = nodes.call("POST", f"/api/tokens/{stem}", {"scopes": ["work"], "queues": [f"{stem}-*"]})["token"]

    def lease_status(wait):
        request = {"worker": stem, "task_types": [f"sqs.{stored}"], "queues": [stored], "wait": wait}
        return nodes.send("POST", "/api/leases", request, headers={"Content-Type": "application/json", "Authorization": f"Bearer {token}"})[0]

    with concurrent.futures.ThreadPoolExecutor() as pool:
        poll = pool.submit(lease_status, 20 if is_waiting else 0)
        until(lambda: stem in [worker["name"] for worker in nodes.call("GET", "/api/workers")["workers"]], "the worker is listed")
        assert is_waiting or poll.result() == 200
        url = admin.create_queue(QueueName=name)["QueueUrl"]
        admin.send_message(QueueUrl=url, MessageBody="m")
        assert (poll.result() if is_waiting else lease_status(0)) == 403
    assert admin.receive_message(QueueUrl=url, WaitTimeSeconds=10)["Messages"][0]["Body"] == "m"


@pytest.mark.parametrize("mode", ["legacy", "standard"])
def test_boto3_retries_throttled_requests(connect, mode):
    """Which of these modes is the default depends on the version of boto3."""
    url = connect(f"throttler-{mode}", ["admin"]).create_queue(QueueName="throttled")["QueueUrl"]
    sqs = connect(f"slow-{mode}", ["submit"], retry_mode=mode, rate=2)

    def is_retried():
        try:
            response = sqs.send_message(QueueUrl=url, MessageBody="m")
        except botocore.exceptions.ClientError as error:
            # The backoff is random, so all retries can be throttled too.
            response = error.response
            assert response["ResponseMetadata"]["RetryAttempts"], response
        return response["ResponseMetadata"]["RetryAttempts"]

    until(is_retried, "a send is throttled and retried")


def test_message_move_returns_dead_letters_to_their_queue(connect):
    sqs = connect("mover", ["admin"])
    dead = sqs.create_queue(QueueName="mail-dead")["QueueUrl"]
    arn = sqs.get_queue_attributes(QueueUrl=dead, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
    policy = json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": 1})
    url = sqs.create_queue(QueueName="mail", Attributes={"RedrivePolicy": policy})["QueueUrl"]
    ids = {sqs.send_message(QueueUrl=url, MessageBody=body)["MessageId"] for body in "abc"}

    def count(queue):
        attributes = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]
        return int(attributes["ApproximateNumberOfMessages"])

    def are_dead():
        sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10, VisibilityTimeout=0)
        return count(dead) == 3

    until(are_dead, "all messages are dead letters")
    handle = sqs.start_message_move_task(SourceArn=arn)["TaskHandle"]
    [move] = until(lambda: [each for each in sqs.list_message_move_tasks(SourceArn=arn)["Results"] if each["Status"] != "RUNNING"], "the move ends")
    assert (move["Status"], move["ApproximateNumberOfMessagesMoved"], move["ApproximateNumberOfMessagesToMove"]) == ("COMPLETED", 3, 3)
    messages = sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10, AttributeNames=["All"])["Messages"]
    assert sorted((each["Body"], each["Attributes"]["ApproximateReceiveCount"]) for each in messages) == [("a", "1"), ("b", "1"), ("c", "1")]
    assert not ids & {each["MessageId"] for each in messages} and count(dead) == 0
    assert error_code(sqs.cancel_message_move_task, TaskHandle=handle) == "ResourceNotFoundException"
    assert error_code(connect("not-admin", ["submit", "work"]).start_message_move_task, SourceArn=arn) == "AccessDenied"


def test_command_line_shows_and_accepts_sqs_names(endpoint, connect):
    def cli(*arguments):
        url = f"http://127.0.0.1:{endpoint[0].http['a']}"
        return subprocess.run([BINARY, *arguments, "--node", url], capture_output=True, text=True, timeout=60, check=True).stdout

    sqs = connect("operator", ["admin"])
    sqs.create_queue(QueueName="BillsDLQ")
    policy = json.dumps({"deadLetterTargetArn": "arn:aws:sqs:eu-west-1:000000000000:BillsDLQ", "maxReceiveCount": 2})
    url = sqs.create_queue(QueueName="Bills", Attributes={"RedrivePolicy": policy})["QueueUrl"]
    id = sqs.send_message(QueueUrl=url, MessageBody="a")["MessageId"]
    sqs.receive_message(QueueUrl=url, VisibilityTimeout=600)
    queues = cli("queues")
    assert "\nBills (SQS) " in queues and "\nBills: messages move to BillsDLQ after 2 receives" in queues and "bills-" not in queues
    assert {id, "Bills"} <= set(cli("list", "--queue", "Bills").split())
    assert "received  1 time from this queue, visible again at " in cli("get", id)
    cli("queues", "pause", "Bills")
    assert 'Queue "Bills" is paused' in cli("why", sqs.send_message(QueueUrl=url, MessageBody="b")["MessageId"])
    assert json.loads(cli("queues", "get", "Bills", "--json"))["settings"]["paused"]
