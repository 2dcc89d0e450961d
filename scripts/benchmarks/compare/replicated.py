"""The queues in which a submission returns only after two processes have synced the job to disk."""

import os
import pwd

from benchmarks.compare.deployment import Deployment
from benchmarks.compare.processes import free_ports


class Nats(Deployment):
    """A JetStream work queue with three replicas and `sync_interval: always`, which needs NATS 2.10. Message IDs make retries safe."""

    programs = ("nats-server",)
    app = """
import asyncio, json, sys, uuid
import nats, job

async def jetstream(index):
    return (await nats.connect(f"nats://127.0.0.1:{job.PORTS[index % len(job.PORTS)]}", allow_reconnect=False)).jetstream(timeout=30)

def create_stream():
    async def create():
        stream = await jetstream(0)
        info = await stream.add_stream(name="JOBS", subjects=["jobs"], retention="workqueue", storage="file", num_replicas=3)
        await stream.add_consumer("JOBS", durable_name="workers", ack_policy="explicit", max_ack_pending=20000)
        return info.cluster.leader
    return asyncio.run(create())

def connect(index):
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    stream = loop.run_until_complete(jetstream(index))
    def publish(*one):
        return stream.publish("jobs", json.dumps(one).encode(), headers={"Nats-Msg-Id": uuid.uuid4().hex})
    return lambda *one: loop.run_until_complete(publish(*one)), lambda jobs: loop.run_until_complete(asyncio.gather(*(publish(*one) for one in jobs)))

async def serve(index):
    subscription = await (await jetstream(index)).pull_subscribe_bind("workers", "JOBS")
    while True:
        try:
            messages = await subscription.fetch(job.PREFETCH, timeout=20)
        except asyncio.TimeoutError:
            continue
        for message in messages:
            job.work(*json.loads(message.data))
            await message.ack()

if __name__ == "__main__":
    asyncio.run(serve(int(sys.argv[1])))
"""

    def start_servers(self) -> None:
        ports = free_ports(6)
        self.ports = ports[:3]
        routes = ", ".join(f'"nats://127.0.0.1:{port}"' for port in ports[3:])
        for index in range(3):
            (self.home / f"{index}.conf").write_text(
                f'server_name: n{index}\nlisten: "127.0.0.1:{ports[index]}"\n'
                f'jetstream {{ store_dir: "{self.home}/{index}", sync_interval: always }}\n'
                f'cluster {{ name: jobs, listen: "127.0.0.1:{ports[3 + index]}", routes: [{routes}] }}\n'
            )
            self.start_server("nats-server", "-c", f"{index}.conf")
        self.wait_until("a leader", lambda: (self.home / "output").read_text().count("metadata leader") >= 3)
        # A single client connects to the stream's leader, which saves it a hop.
        leader = int(self.call_app("create_stream")[1:])
        self.ports = self.ports[leader:] + self.ports[:leader]


class RabbitMQ(Deployment):
    """A quorum queue on three nodes, with publisher confirms."""

    programs = ("rabbitmq-server", "epmd")
    app = """
import json, sys
import pika, job
PERSISTENT = pika.BasicProperties(delivery_mode=2)

def open_connection(index):
    return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", job.PORTS[index % len(job.PORTS)], heartbeat=0))

def create_queue():
    arguments = {"x-queue-type": "quorum", "x-quorum-initial-group-size": 3}
    [open_connection(index) for index in range(3)][0].channel().queue_declare("jobs", durable=True, arguments=arguments)

def connect(index):
    connection = open_connection(index)
    channel = connection.channel()
    channel.confirm_delivery()
    # A blocking channel waits for each confirm, so batches use the asynchronous channel beneath it.
    pipelined, unconfirmed, tags = connection.channel()._impl, set(), iter(range(1, sys.maxsize))
    def handle_confirm(frame):
        assert frame.method.NAME == "Basic.Ack"
        tag = frame.method.delivery_tag
        unconfirmed.difference_update(range(min(unconfirmed), tag + 1) if frame.method.multiple else [tag])
    pipelined.confirm_delivery(handle_confirm)
    def submit_many(jobs):
        for one in jobs:
            unconfirmed.add(next(tags))
            pipelined.basic_publish("", "jobs", json.dumps(one), PERSISTENT)
        connection._flush_output(lambda: not unconfirmed)
    return lambda *one: channel.basic_publish("", "jobs", json.dumps(one), PERSISTENT), submit_many

if __name__ == "__main__":
    channel = open_connection(int(sys.argv[1])).channel()
    channel.basic_qos(prefetch_count=job.PREFETCH)
    for method, _, body in channel.consume("jobs"):
        job.work(*json.loads(body))
        channel.basic_ack(method.delivery_tag)
"""

    def start_servers(self) -> None:
        epmd_port, *ports = free_ports(7)
        self.ports = ports[:3]
        self.spawn("epmd", "-address", "127.0.0.1", "-port", epmd_port)
        (self.home / "plugins").write_text("[].\n")
        members = "".join(f"cluster_formation.classic_config.nodes.{index + 1} = r{index}@localhost\n" for index in range(3))
        for index in range(3):
            (self.home / f"{index}.conf").write_text(
                f"listeners.tcp.1 = 127.0.0.1:{ports[index]}\ncluster_formation.peer_discovery_backend = classic_config\n{members}"
            )
            self.start_server(
                "rabbitmq-server",
                environment={
                    "HOME": f"{self.home}",
                    "ERL_EPMD_PORT": f"{epmd_port}",
                    "ERL_EPMD_ADDRESS": "127.0.0.1",
                    "RABBITMQ_NODENAME": f"r{index}@localhost",
                    "RABBITMQ_DIST_PORT": f"{ports[3 + index]}",
                    "RABBITMQ_CONFIG_FILE": f"{self.home}/{index}.conf",
                    "RABBITMQ_MNESIA_BASE": f"{self.home}/data",
                    "RABBITMQ_LOG_BASE": f"{self.home}/logs",
                    "RABBITMQ_ENABLED_PLUGINS_FILE": f"{self.home}/plugins",
                    "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
                },
            )
            # The first node creates the cookie that all three share.
            self.wait_until("the Erlang cookie", (self.home / ".erlang.cookie").exists)
        self.call_app("create_queue")
        self.wait_until("three replicas of the queue", lambda: len(list(self.home.glob("data/*/quorum/*/2F_JOB*"))) == 3, 30)


class Redis(Deployment):
    """A stream with a consumer group and `appendfsync always`. With a replica, each submission waits for WAITAOF, which needs Redis 7.2."""

    programs = ("redis-server",)
    app = """
import json, sys
import redis, job

def open_client():
    return redis.Redis(host="127.0.0.1", port=job.PORTS[0], socket_timeout=None)

def create_stream():
    client = open_client()
    if len(job.PORTS) > 1:
        assert client.pipeline(False).set("ready", 1).execute_command("WAITAOF", 1, 1, 2000).execute()[-1] == [1, 1]
    client.xgroup_create("jobs", "workers", mkstream=True)

def connect(index):
    client = open_client()
    def submit_many(jobs):
        pipeline = client.pipeline(transaction=False)
        for one in jobs:
            pipeline.xadd("jobs", {"job": json.dumps(one)})
        if len(job.PORTS) == 1:
            return pipeline.execute()
        # Without WAIT, the replica would report its sync only with its next heartbeat, a second later.
        assert pipeline.wait(1, 0).execute_command("WAITAOF", 1, 1, 0).execute()[-1] == [1, 1]
    if len(job.PORTS) > 1:
        return lambda *one: submit_many([one]), submit_many
    return lambda *one: client.xadd("jobs", {"job": json.dumps(one)}), submit_many

if __name__ == "__main__":
    client, done = open_client(), []
    while True:
        pipeline = client.pipeline(transaction=False)
        if done:
            pipeline.xack("jobs", "workers", *done).xdel("jobs", *done)
        streams = pipeline.xreadgroup("workers", sys.argv[1], {"jobs": ">"}, count=job.PREFETCH, block=20000).execute()[-1]
        entries = streams[0][1] if streams else []
        for _, fields in entries:
            job.work(*json.loads(fields[b"job"]))
        done = [id for id, _ in entries]
"""
    server_count = 2

    def start_servers(self) -> None:
        self.start_redis()
        self.call_app("create_stream")

    def start_redis(self) -> None:
        self.ports = free_ports(self.server_count)
        for index, port in enumerate(self.ports):
            (self.home / f"{index}").mkdir()
            self.start_server(
                "redis-server",
                "--bind",
                "127.0.0.1",
                "--port",
                port,
                "--dir",
                self.home / f"{index}",
                "--save",
                "",
                "--appendonly",
                "yes",
                "--appendfsync",
                "always",
                "--repl-diskless-sync-delay",
                0,
                *(["--replicaof", "127.0.0.1", self.ports[0]] if index else []),
            )
        self.wait_until("Redis", lambda: "Ready to accept" in (self.home / "output").read_text())


class PostgreSQL(Deployment):
    """A table with SKIP LOCKED and NOTIFY, and a synchronous standby. A worker's transaction serves as its lease."""

    programs = ("postgres", "initdb", "pg_basebackup")
    app = """
import json
import psycopg, job

def open_connection():
    return psycopg.connect(host="127.0.0.1", port=job.PORTS[0], user="jobs", dbname="postgres", autocommit=True)

def create_table():
    open_connection().execute('''
        CREATE TABLE jobs (id bigserial PRIMARY KEY, body text NOT NULL);
        CREATE FUNCTION wake() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NOTIFY jobs; RETURN NULL; END';
        CREATE TRIGGER wake AFTER INSERT ON jobs EXECUTE FUNCTION wake()''')

def require_standby():
    connection = open_connection()
    connection.execute("ALTER SYSTEM SET synchronous_standby_names = '*'")
    connection.execute("SELECT pg_reload_conf()")
    assert connection.execute("SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'").fetchone()

def connect(index):
    connection = open_connection()
    return (lambda *one: connection.execute("INSERT INTO jobs (body) VALUES (%s)", [json.dumps(one)]),
            lambda jobs: connection.execute("INSERT INTO jobs (body) SELECT unnest(%s::text[])", [[json.dumps(one) for one in jobs]]))

if __name__ == "__main__":
    connection = open_connection()
    connection.execute("LISTEN jobs")
    # A deletion that is lost in a crash only runs its job again.
    connection.execute("SET synchronous_commit = off")
    take = f"DELETE FROM jobs WHERE id = ANY(ARRAY(SELECT id FROM jobs ORDER BY id FOR UPDATE SKIP LOCKED LIMIT {job.PREFETCH})) RETURNING body"
    while True:
        with connection.transaction():
            rows = connection.execute(take).fetchall()
            for body, in rows:
                job.work(*json.loads(body))
        if not rows:
            list(connection.notifies(timeout=1, stop_after=1))
"""

    def start_servers(self) -> None:
        self.ports = free_ports(2)
        (self.home / "pg").mkdir()
        # PostgreSQL refuses to run as root.
        user = "nobody" if os.getuid() == 0 else None
        if user:
            os.chown(self.home / "pg", pwd.getpwnam(user).pw_uid, -1)
        options = ["-h", "127.0.0.1", "-k", "", "-c", "autovacuum_naptime=5", "-c", "enable_seqscan=off", "-c", "jit=off"]
        self.run("initdb", "-D", "pg/0", "-U", "jobs", "-A", "trust", "-E", "UTF8", "--no-sync", user=user)
        self.start_server("postgres", "-D", "pg/0", "-p", self.ports[0], *options, user=user)
        self.call_app("create_table")
        self.run("pg_basebackup", "-D", "pg/1", "-R", "-c", "fast", "--no-sync", "-h", "127.0.0.1", "-p", self.ports[0], "-U", "jobs", user=user)
        self.start_server("postgres", "-D", "pg/1", "-p", self.ports[1], *options, user=user)
        self.call_app("require_standby")
