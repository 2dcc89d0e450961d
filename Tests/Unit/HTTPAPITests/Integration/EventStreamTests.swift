import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import Foundation
import Testing

@testable import ApusHTTPAPI

/// Tests that subscribers receive cluster events and that a slow subscriber does not affect the others.
@Suite(.serialized, .timeLimit(.minutes(2))) struct EventStreamTests {
    private struct Event: Decodable {
        let id: String
        let type: String
        let node: String
        let resumed: Bool?
        let name: String?
        let state: String?
        let was: String?
        let left: UInt64?
        let skipped: [String: Int]?
        let members: [Member]?
        let can: [String]?

        struct Member: Decodable { let http: String? }

        private enum CodingKeys: CodingKey {
            case id, type, node, resumed, name, state, was, left, skipped, members, can
        }

        init(from decoder: any Decoder) throws {
            let fields = try decoder.container(keyedBy: CodingKeys.self)
            id = try fields.decode(String.self, forKey: .id)
            type = try fields.decode(String.self, forKey: .type)
            node = try fields.decode(String.self, forKey: .node)
            resumed = try fields.decodeIfPresent(Bool.self, forKey: .resumed)
            name = try fields.decodeIfPresent(String.self, forKey: .name)
            state = try fields.decodeIfPresent(String.self, forKey: .state)
            was = try fields.decodeIfPresent(String.self, forKey: .was)
            left = try fields.decodeIfPresent(UInt64.self, forKey: .left)
            skipped = try fields.decodeIfPresent([String: Int].self, forKey: .skipped)
            can = try fields.decodeIfPresent([String].self, forKey: .can)
            members = type == "hello" ? try fields.decodeIfPresent([Member].self, forKey: .members) : nil
        }
    }

    /// Returns the next event of the given type, discarding earlier events.
    private static func nextEvent(_ type: String, of client: RawClient) async throws -> Event {
        _ = try await client.read(upTo: "event: \(type)\ndata: ")
        let line = try await client.read(upTo: "\n\n")
        return try JSONDecoder().decode(Event.self, from: Data(line.utf8))
    }

    private static func openStream(_ client: RawClient, _ query: String = "") async throws -> Event {
        try await client.send("GET /api/events\(query) HTTP/1.1\r\nHost: x\r\n\r\n")
        let head = try await client.read(upTo: "\r\n\r\n")
        #expect(head.hasPrefix("HTTP/1.1 200") && head.contains("text/event-stream"))
        return try await nextEvent("hello", of: client)
    }

    @Test func clusterChangesAreStreamed() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                let hello = try await Self.openStream(client)
                #expect(hello.resumed == false)
                #expect(
                    hello.can == [
                        "max_age", "search", "waiting", "errors", "workflows", "past", "troubles", "alerts", "archive",
                        "approvals", "paused_workflows", "time_range",
                    ])
                #expect(hello.members?.map(\.http) == ["http://127.0.0.1:8001", "http://127.0.0.1:8002"])
                #expect(try await Self.nextEvent("cluster", of: client).node == "node-1")
                server.service.update { $0.liveStats.members[1].state = .dead }
                let member = try await Self.nextEvent("member", of: client)
                #expect(member.name == "node-2" && member.state == "dead" && member.was == "alive")
                let failover = Failover(
                    ledger: LedgerID(2), term: Term(2), from: Samples.node(2), to: Samples.node(1), at: Samples.time,
                    recovered: 9, progress: Failover.Progress(remaining: 9))
                server.service.update { $0.liveStats.nodes[Samples.node(1)]?.failovers = [failover] }
                #expect(try await Self.nextEvent("takeover", of: client).left == 9)
                server.service.update { state in
                    state.liveStats.nodes[Samples.node(1)]?.failovers[0].progress?.firstStart = Samples.time
                    state.liveStats.nodes[Samples.node(1)]?.failovers[0].progress?.remaining = 7
                }
                #expect(try await Self.nextEvent("recovery", of: client).left == 7)
            }
        }
    }

    @Test func resumedStreamReplaysMissedEvents() async throws {
        try await withServer { server in
            let last = try await server.withConnection { client in try await Self.openStream(client).id }
            server.service.update { $0.liveStats.members[1].state = .suspect }
            try await server.withConnection { other in
                _ = try await Self.openStream(other)
                _ = try await eventually {
                    try await server.withConnection { client in
                        let isResumed = try await Self.openStream(client, "?after=\(last)").resumed
                        #expect(isResumed == true)
                        return try await Self.nextEvent("member", of: client).state == "suspect" ? true : nil
                    }
                }
            }
            try await server.withConnection { client in
                let foreignHello = try await Self.openStream(client, "?after=node-2/7/1")
                #expect(foreignHello.resumed == false)
            }
        }
    }

    @Test func topicsFilterTheStream() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                _ = try await Self.openStream(client, "?topics=cluster")
                server.service.update { $0.liveStats.members[1].state = .dead }
                let before = try await client.read(upTo: "event: member")
                #expect(!before.contains("event: sample"))
            }
            try await server.withConnection { client in
                try await client.send("GET /api/events?topics=all HTTP/1.1\r\nHost: x\r\n\r\n")
                #expect(try await client.response().status == 422)
            }
        }
    }

    @Test func readOnlyServerRejectsWritesAndAnnouncesReadOnlyMode() async throws {
        try await withServer(isReadOnly: true) { server in
            for (request, status) in [
                ("GET /api/tasks", 200), ("HEAD /", 200), ("POST /api/tasks", 403), ("DELETE /api/tasks?all=true", 403),
                ("POST /api/cluster/leave", 403), ("POST /nothing", 404),
            ] {
                try await server.withConnection { client in
                    try await client.send("\(request) HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n")
                    let head = try await client.read(upTo: "\r\n\r\n")
                    #expect(head.hasPrefix("HTTP/1.1 \(status)"), "\(request): \(head)")
                }
            }
            #expect(server.service.update { $0.cancelAllDryRunFlags }.isEmpty)
            try await server.withConnection { client in
                try await client.send("GET /api/events HTTP/1.1\r\nHost: x\r\n\r\n")
                _ = try await client.read(upTo: "\"read_only\":true")
            }
        }
    }

    @Test func taskStreamFollowsTaskUntilItFinishes() async throws {
        try await withServer { server in
            var task = Samples.task
            task.status = .processing
            server.service.update { [task] in $0.lookups[Samples.id] = .found(task) }
            try await server.withConnection { client in
                _ = try await Self.openStream(client, "?task=\(Samples.id)")
                func next() async throws -> TaskDocument? {
                    _ = try await client.read(upTo: "event: task\ndata: ")
                    let line = try await client.read(upTo: "\n\n")
                    #expect(line.contains("\"task_id\":\"\(Samples.id)\""))
                    return try JSONDecoder().decode(TaskEvent.self, from: Data(line.utf8)).task
                }
                let first = try #require(try await next())
                #expect(first.status == "processing" && first.payload == nil)
                task.progress = TaskProgress(0.5, "half", at: Samples.time)
                server.service.update { [task] in $0.lookups[Samples.id] = .found(task) }
                #expect(try await next()?.progress?.fraction == 0.5)
                server.service.update { $0.lookups[Samples.id] = .expired }
                #expect(try await next() == nil)
            }
            let document = JSONWriter.encodedBytes(of: TaskDocument(Samples.task))
            server.service.update { $0.lookups[Samples.id] = .archived(document) }
            try await server.withConnection { client in
                _ = try await Self.openStream(client, "?task=\(Samples.id)")
                _ = try await client.read(upTo: "event: task\ndata: ")
                let line = try await client.read(upTo: "\n\n")
                let task = try #require(try JSONDecoder().decode(TaskEvent.self, from: Data(line.utf8)).task)
                #expect(task.status == "failed" && task.payload == nil && task.result == nil)
            }
            for (query, status) in [("1", 422), ("", 422), ("\(TaskID(high: 1, low: 1))", 404)] {
                try await server.withConnection { client in
                    try await client.send("GET /api/events?task=\(query) HTTP/1.1\r\nHost: x\r\n\r\n")
                    #expect(try await client.response().status == status)
                }
            }
        }
    }

    private struct TaskEvent: Decodable { let task: TaskDocument? }

    @Test func stalledClientIsDisconnectedWithoutAffectingOthers() async throws {
        var settings = ServerSettings()
        // The client that keeps reading may also be slow on a loaded machine.
        settings.transferGrace = .seconds(5)
        settings.minimumRate = 100 << 20
        try await withServer(settings: settings) { server in
            // Large samples fill the socket buffers of the client that does not read.
            server.service.update { state in
                state.liveStats.ledgers = (0..<20_000).map {
                    ClusterLiveStats.Ledger(id: LedgerID($0), primary: Samples.node(1), secondaries: [Samples.node(2)])
                }
            }
            try await server.withConnection { slow in
                _ = try await Self.openStream(slow)
                try await slow.pauseReading()
                try await server.withConnection { other in
                    _ = try await Self.openStream(other)
                    _ = try await eventually {
                        _ = try await Self.nextEvent("sample", of: other)
                        // A client that does not read notices the disconnect only when a write fails.
                        await slow.sendWithoutWaiting(" ")
                        return slow.isClosed ? true : nil
                    }
                    for _ in 0..<3 { _ = try await Self.nextEvent("sample", of: other) }
                    #expect(!other.isClosed)
                }
            }
        }
    }

    /// The handshake key and the expected accept value are the example from RFC 6455.
    @Test func webSocketReceivesTheSameEvents() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                try await client.send(
                    "GET /api/events HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                        + "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
                let head = try await client.read(upTo: "\r\n\r\n")
                #expect(head.hasPrefix("HTTP/1.1 101"))
                #expect(head.contains("Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo="))
                #expect(!head.contains("Connection: close") && !head.contains("Content-Length"))
                _ = try await client.read(upTo: "\"type\":\"hello\"")
                _ = try await client.read(upTo: "\"type\":\"sample\"")
                // A fragmented ping is an invalid frame, so the server closes the connection.
                try await client.send("\u{9}\u{0}")
                _ = try await eventually { client.isClosed ? true : nil }
            }
            for header in ["Sec-WebSocket-Version: 12", "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: x"] {
                try await server.withConnection { client in
                    try await client.send(
                        "GET /api/events HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\n\(header)\r\n\r\n")
                    #expect(try await client.response().status == 422)
                }
            }
            try await server.withConnection { client in
                try await client.send(
                    "GET /api/events HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nOrigin: http://evil.example\r\n\r\n")
                #expect(try await client.response().status == 403)
            }
        }
    }

    @Test func eventsSkippedForSlowClientAreCounted() {
        let node = NodeID(name: Samples.node(1), generation: Generation(1))
        func event(_ kind: StreamEvent.Kind, _ number: UInt64) -> StreamEvent {
            StreamEvent(kind, number, from: node, at: Samples.time) {
                $0.writeMember(.reason, String(repeating: "x", count: 300))
            }
        }
        var backlog = EventBacklog()
        for number in 1...3000 as ClosedRange<UInt64> {
            backlog.add(event(number % 2 == 0 ? .sample : .member, number))
        }
        let (events, skipped) = backlog.takeAll()
        #expect(events.map(\.number) == events.map(\.number).sorted())
        #expect(events.last?.number == 3000 && events.count(where: { $0.kind == .sample }) == 1)
        #expect(skipped[.sample] == 1499)
        #expect(events.count + skipped.values.reduce(0, +) == 3000)
        #expect(events.reduce(0) { $0 + $1.bytes.count } < 300 << 10)
        #expect(backlog.isEmpty)
    }

    @Test func shutdownSendsByeEvent() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                _ = try await Self.openStream(client)
                async let end: Void = server.shutDown()
                _ = try await Self.nextEvent("bye", of: client)
                await end
            }
        }
    }

    @Test func sampleHistoryHasOneValuePerSecond() throws {
        let sample = NodeStatsSample(
            second: 98, accepted: 1, completed: 2, failed: 3, ready: 4, running: 5, oldestAge: 15)
        let history = ClusterSamples(nodes: [Samples.node(1): [sample]], missing: [Samples.node(2)])
        let document = SampleHistoryDocument(history, seconds: 3, until: Timestamp(milliseconds: 100_900))
        #expect(document.from == Timestamp(milliseconds: 97_000))
        #expect(document.nodes["node-1"]?.done == [nil, 2, nil])
        #expect(document.nodes["node-1"]?.oldest == [nil, 1.5, nil])
        let decoded = try JSONDecoder().decode(
            SampleHistoryDocument.self, from: Data(JSONWriter.encodedBytes(of: document)))
        #expect(decoded == document)
    }
}
