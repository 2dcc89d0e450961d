import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import Foundation
import Testing

@testable import ApusHTTPAPI

/// Those who listen hear what happens, and a slow one costs the others nothing.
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

    /// The next event of a kind; those before it are dropped.
    private static func next(_ type: String, of client: RawClient) async throws -> Event {
        _ = try await client.read(upTo: "event: \(type)\ndata: ")
        let line = try await client.read(upTo: "\n\n")
        return try JSONDecoder().decode(Event.self, from: Data(line.utf8))
    }

    private static func listen(_ client: RawClient, _ query: String = "") async throws -> Event {
        try await client.send("GET /api/events\(query) HTTP/1.1\r\nHost: x\r\n\r\n")
        let head = try await client.read(upTo: "\r\n\r\n")
        #expect(head.hasPrefix("HTTP/1.1 200") && head.contains("text/event-stream"))
        return try await next("hello", of: client)
    }

    @Test func whatHappensIsTold() async throws {
        try await withServer { server in
            try await server.connected { client in
                let hello = try await Self.listen(client)
                #expect(hello.resumed == false)
                #expect(
                    hello.can == [
                        "max_age", "search", "waiting", "errors", "workflows", "past", "troubles", "alerts", "archive",
                        "approvals", "paused_workflows", "time_range",
                    ])
                #expect(hello.members?.map(\.http) == ["http://127.0.0.1:8001", "http://127.0.0.1:8002"])
                #expect(try await Self.next("cluster", of: client).node == "node-1")
                server.service.update { $0.pulse.members[1].state = .dead }
                let member = try await Self.next("member", of: client)
                #expect(member.name == "node-2" && member.state == "dead" && member.was == "alive")
                let takeover = Failover(
                    ledger: LedgerID(2), term: Term(2), from: Samples.node(2), to: Samples.node(1), at: Samples.time,
                    recovered: 9, progress: Failover.Progress(remaining: 9))
                server.service.update { $0.pulse.nodes[Samples.node(1)]?.failovers = [takeover] }
                #expect(try await Self.next("takeover", of: client).left == 9)
                server.service.update { state in
                    state.pulse.nodes[Samples.node(1)]?.failovers[0].progress?.firstStart = Samples.time
                    state.pulse.nodes[Samples.node(1)]?.failovers[0].progress?.remaining = 7
                }
                #expect(try await Self.next("recovery", of: client).left == 7)
            }
        }
    }

    @Test func whoComesBackHearsWhatItMissed() async throws {
        try await withServer { server in
            let last = try await server.connected { client in try await Self.listen(client).id }
            server.service.update { $0.pulse.members[1].state = .suspect }
            try await server.connected { other in
                _ = try await Self.listen(other)
                _ = try await eventually {
                    try await server.connected { client in
                        let isResumed = try await Self.listen(client, "?after=\(last)").resumed
                        #expect(isResumed == true)
                        return try await Self.next("member", of: client).state == "suspect" ? true : nil
                    }
                }
            }
            try await server.connected { client in
                let ofAnother = try await Self.listen(client, "?after=node-2/7/1")
                #expect(ofAnother.resumed == false)
            }
        }
    }

    @Test func onlyWhatIsWantedIsTold() async throws {
        try await withServer { server in
            try await server.connected { client in
                _ = try await Self.listen(client, "?topics=cluster")
                server.service.update { $0.pulse.members[1].state = .dead }
                let before = try await client.read(upTo: "event: member")
                #expect(!before.contains("event: sample"))
            }
            try await server.connected { client in
                try await client.send("GET /api/events?topics=all HTTP/1.1\r\nHost: x\r\n\r\n")
                #expect(try await client.response().status == 422)
            }
        }
    }

    @Test func whoOnlyLooksIsToldSoAndChangesNothing() async throws {
        try await withServer(isReadOnly: true) { server in
            for (request, status) in [
                ("GET /api/tasks", 200), ("HEAD /", 200), ("POST /api/tasks", 403), ("DELETE /api/tasks?all=true", 403),
                ("POST /api/cluster/leave", 403), ("POST /nothing", 404),
            ] {
                try await server.connected { client in
                    try await client.send("\(request) HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n")
                    let head = try await client.read(upTo: "\r\n\r\n")
                    #expect(head.hasPrefix("HTTP/1.1 \(status)"), "\(request): \(head)")
                }
            }
            #expect(server.service.update { $0.trials }.isEmpty)
            try await server.connected { client in
                try await client.send("GET /api/events HTTP/1.1\r\nHost: x\r\n\r\n")
                _ = try await client.read(upTo: "\"read_only\":true")
            }
        }
    }

    @Test func aTaskIsFollowedUntilItHasEnded() async throws {
        try await withServer { server in
            var task = Samples.task
            task.status = .processing
            server.service.update { [task] in $0.lookups[Samples.id] = .found(task) }
            try await server.connected { client in
                _ = try await Self.listen(client, "?task=\(Samples.id)")
                func next() async throws -> TaskDocument? {
                    _ = try await client.read(upTo: "event: task\ndata: ")
                    let line = try await client.read(upTo: "\n\n")
                    #expect(line.contains("\"task_id\":\"\(Samples.id)\""))
                    return try JSONDecoder().decode(Followed.self, from: Data(line.utf8)).task
                }
                let first = try #require(try await next())
                #expect(first.status == "processing" && first.payload == nil)
                task.progress = TaskProgress(0.5, "half", at: Samples.time)
                server.service.update { [task] in $0.lookups[Samples.id] = .found(task) }
                #expect(try await next()?.progress?.fraction == 0.5)
                server.service.update { $0.lookups[Samples.id] = .expired }
                #expect(try await next() == nil)
            }
            let document = JSONWriter.bytes(of: TaskDocument(Samples.task))
            server.service.update { $0.lookups[Samples.id] = .archived(document) }
            try await server.connected { client in
                _ = try await Self.listen(client, "?task=\(Samples.id)")
                _ = try await client.read(upTo: "event: task\ndata: ")
                let line = try await client.read(upTo: "\n\n")
                let task = try #require(try JSONDecoder().decode(Followed.self, from: Data(line.utf8)).task)
                #expect(task.status == "failed" && task.payload == nil && task.result == nil)
            }
            for (query, status) in [("1", 422), ("", 422), ("\(TaskID(high: 1, low: 1))", 404)] {
                try await server.connected { client in
                    try await client.send("GET /api/events?task=\(query) HTTP/1.1\r\nHost: x\r\n\r\n")
                    #expect(try await client.response().status == status)
                }
            }
        }
    }

    private struct Followed: Decodable { let task: TaskDocument? }

    @Test func whoReadsNothingIsClosedAndTheOthersHearOn() async throws {
        var settings = ServerSettings()
        // The one that reads is a busy machine, too.
        settings.transferGrace = .seconds(1)
        settings.minimumRate = 100 << 20
        try await withServer(settings: settings) { server in
            // Large samples fill what the system takes for a client that does not read.
            server.service.update { state in
                state.pulse.ledgers = (0..<20_000).map {
                    ClusterLiveStats.Ledger(id: LedgerID($0), primary: Samples.node(1), backups: [Samples.node(2)])
                }
            }
            try await server.connected { slow in
                _ = try await Self.listen(slow)
                try await slow.readNothing()
                try await server.connected { other in
                    _ = try await Self.listen(other)
                    for _ in 0..<12 { _ = try await Self.next("sample", of: other) }
                }
                try await slow.readEverything()
                _ = try await eventually { slow.isClosed ? true : nil }
            }
        }
    }

    /// The key and its answer are those of RFC 6455.
    @Test func aWebSocketHearsTheSame() async throws {
        try await withServer { server in
            try await server.connected { client in
                try await client.send(
                    "GET /api/events HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                        + "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
                let head = try await client.read(upTo: "\r\n\r\n")
                #expect(head.hasPrefix("HTTP/1.1 101"))
                #expect(head.contains("Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo="))
                #expect(!head.contains("Connection: close") && !head.contains("Content-Length"))
                _ = try await client.read(upTo: "\"type\":\"hello\"")
                _ = try await client.read(upTo: "\"type\":\"sample\"")
                // A part of a ping is no frame: the server ends it.
                try await client.send("\u{9}\u{0}")
                _ = try await eventually { client.isClosed ? true : nil }
            }
            for header in ["Sec-WebSocket-Version: 12", "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: x"] {
                try await server.connected { client in
                    try await client.send(
                        "GET /api/events HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\n\(header)\r\n\r\n")
                    #expect(try await client.response().status == 422)
                }
            }
            try await server.connected { client in
                try await client.send(
                    "GET /api/events HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nOrigin: http://evil.example\r\n\r\n")
                #expect(try await client.response().status == 403)
            }
        }
    }

    @Test func whatASlowClientMissesIsCounted() {
        let node = NodeID(name: Samples.node(1), generation: Generation(1))
        func event(_ kind: StreamEvent.Kind, _ number: UInt64) -> StreamEvent {
            StreamEvent(kind, number, from: node, at: Samples.time) {
                $0.put(.reason, String(repeating: "x", count: 300))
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

    @Test func theServersEndIsTold() async throws {
        try await withServer { server in
            try await server.connected { client in
                _ = try await Self.listen(client)
                async let end: Void = server.shutDown()
                _ = try await Self.next("bye", of: client)
                await end
            }
        }
    }

    @Test func theHistoryHasANumberForEachSecond() throws {
        let moment = NodeStatsSample(
            second: 98, accepted: 1, completed: 2, failed: 3, ready: 4, running: 5, oldestAge: 15)
        let history = ClusterSamples(nodes: [Samples.node(1): [moment]], missing: [Samples.node(2)])
        let document = SampleHistoryDocument(history, seconds: 3, until: Timestamp(milliseconds: 100_900))
        #expect(document.from == Timestamp(milliseconds: 97_000))
        #expect(document.nodes["node-1"]?.done == [nil, 2, nil])
        #expect(document.nodes["node-1"]?.oldest == [nil, 1.5, nil])
        let decoded = try JSONDecoder().decode(SampleHistoryDocument.self, from: Data(JSONWriter.bytes(of: document)))
        #expect(decoded == document)
    }
}
