"""SQS queues, their messages and their dead-letter queues."""

import json
import re
import typing
from collections.abc import Iterator

import boto3
import pytest
from dashboard import Cluster, Page, wait_until
from selenium.webdriver.common.keys import Keys

HASHED_NAME = re.compile(r"orders(dlq)?-[0-9a-f]{8}")


@pytest.fixture(scope="module")
def sqs(cluster: Cluster) -> Iterator[typing.Any]:
    """`Orders` has one message in flight and four ready ones. One more has moved to `OrdersDLQ`."""
    client = boto3.client("sqs", endpoint_url=cluster.sqs_url(), region_name="us-east-1", aws_access_key_id="any", aws_secret_access_key="any")
    client.create_queue(QueueName="OrdersDLQ")
    policy = {"deadLetterTargetArn": "arn:aws:sqs:us-east-1:000000000000:OrdersDLQ", "maxReceiveCount": 2}
    client.create_queue(QueueName="Orders", Attributes={"RedrivePolicy": json.dumps(policy)})
    client.send_message(QueueUrl="Orders", MessageBody="<b>not JSON</b>")
    wait_until(lambda: client.receive_message(QueueUrl="Orders", VisibilityTimeout=0) and count_ready(client, "OrdersDLQ"), "the message moves")
    attributes = {"customer": {"DataType": "String", "StringValue": "<i>Ann</i>"}, "key": {"DataType": "Binary", "BinaryValue": b"abc" * 50}}
    for _ in range(5):
        client.send_message(QueueUrl="Orders", MessageBody='{"price":1.10}', MessageAttributes=attributes)
    assert client.receive_message(QueueUrl="Orders", VisibilityTimeout=3600, WaitTimeSeconds=20)["Messages"]
    yield client
    for name in ("Orders", "OrdersDLQ"):
        client.delete_queue(QueueUrl=name)


def count_ready(sqs: typing.Any, queue: str) -> int:
    return int(sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]["ApproximateNumberOfMessages"])


@pytest.mark.usefixtures("sqs")
def test_messages_show_their_receives_body_and_attributes(cluster: Cluster, page: Page) -> None:
    page.open(cluster.address["node-1"], "#tasks")
    page.await_row("Ready SQS message Orders ", "Waiting for a consumer")
    page.fill("Queue", "Orders" + Keys.ENTER, "main")
    page.await_text(".toolbar", "Ready 4")
    page.click("Running", ".toolbar")
    wait_until(lambda: len(page.rows()) == 1, "only the message in flight is listed")
    page.await_row("Running (in flight) SQS message Orders", "Received 1 of 2 times, visible again in")
    assert page.find("[name=queue]")[0].get_attribute("value") == "Orders"
    page.click("SQS message", "tbody")
    for text in ("becomes visible again at", "Received 1 of 2 times", '{ "price": 1.10 }', "customer String <i>Ann</i>", "key Binary YWJj"):
        page.await_text(".panel", text)
    assert "Retries" not in page.text(".panel") and not HASHED_NAME.search(page.text("main"))
    page.assert_fits_phone_and_desktop()
    assert page.errors() == []


@pytest.mark.usefixtures("sqs")
def test_views_use_sqs_names_and_count_messages_in_flight(cluster: Cluster, page: Page) -> None:
    def running() -> str:
        return str(sum(queue["depth"]["processing"] for queue in cluster.request("node-1", "/api/queues")["queues"]))

    page.open(cluster.address["node-1"])
    page.await_text(".stats", "1 in flight")
    wait_until(lambda: page.text(".stat[href$=processing] strong") == running(), "the overview agrees with the queues")
    for fragment, text in {"#queues": "1 in OrdersDLQ", "#types?text=orders": "SQS messages in Orders"}.items():
        page.navigate(fragment)
        page.await_row(text)
        assert not HASHED_NAME.search(page.text("main")), fragment
    page.click("SQS messages in Orders")
    page.await_text("main", "Served by SQS consumers")
    assert page.errors() == []


def test_dead_letters_are_linked_and_can_be_moved_back(cluster: Cluster, sqs: typing.Any, page: Page) -> None:
    page.open(cluster.address["node-1"])
    page.press("/", "Orders", Keys.ENTER)
    page.await_text(".panel", "Receive limit 2")
    assert "Move messages back" not in page.buttons()
    page.click("1 in OrdersDLQ", ".panel")
    page.await_text(".panel", "Dead-letter queue of Orders")
    page.assert_fits_phone_and_desktop()
    page.click("1", ".depths")
    page.click("SQS message", "tbody")
    for text in ("Received 2 times (0 times in this queue)", "Moved here from Orders", "<b>not JSON</b>"):
        page.await_text(".panel", text)
    page.click("OrdersDLQ", ".panel")
    page.click("Move messages back", ".panel")
    page.click("Move messages", "dialog")
    page.click("View progress", "#toasts")
    page.await_text(".panel", "Moved 1 message")
    assert "Duplicate" not in page.buttons()
    assert (count_ready(sqs, "Orders"), count_ready(sqs, "OrdersDLQ")) == (5, 0)
    received: list[str] = []
    while len(set(received)) == len(received):
        received.append(sqs.receive_message(QueueUrl="Orders", VisibilityTimeout=0, WaitTimeSeconds=20)["Messages"][0]["MessageId"])
    page.open_task(cluster, received[-1], "The next receive moves it to OrdersDLQ")
    assert page.errors() == []
