import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Tests task search, dead letter groups, and the commands that any node forwards to another node.
@Suite struct SearchRouteTests {
    let api = RouteHarness()

    @Test func tasksAreSearchedByMetadataAndTime() async throws {
        let response = try await api(
            .get,
            "/api/tasks?metadata.customer=7&metadata.a%20b=c%3Dd&created_after=2027-01-15T09:00:00%2B01:00"
                + "&created_before=2027-01-15T08:00:01Z")
        #expect(response.status == 200)
        var query = TaskQuery(before: TaskID(high: 1_800_000_001_000 << 16, low: 0))
        query.labels = [.init(key: "a b", value: "c=d"), .init(key: "customer", value: "7")]
        query.since = Samples.time
        query.scanLimit = 50_000
        #expect(api.service.update { $0.queries } == [query])
    }

    /// HTML forms and most HTTP libraries encode a space as `+`.
    @Test func plusInQueryIsDecodedAsSpace() async throws {
        for query in ["metadata.customer=Ann+Lee", "metadata.customer=Ann%20Lee"] {
            #expect(try await api(.get, "/api/tasks?\(query)").status == 200)
            #expect(try await api(.delete, "/api/tasks?\(query)").status == 200)
        }
        _ = try await api(.get, "/api/tasks?metadata.the+customer=1%2B1")
        let labels = api.service.update { $0.queries.map(\.labels) }
        #expect(
            labels == Array(repeating: [.init(key: "customer", value: "Ann Lee")], count: 4) + [
                [.init(key: "the customer", value: "1+1")]
            ])
        // In a timestamp, `+` can only be the sign of the UTC offset.
        _ = try await api(.get, "/api/tasks?created_after=2027-01-15T09:00:00+01:00")
        #expect(api.service.update { $0.queries.last?.since } == Samples.time)
    }

    /// If a request has both a cursor and `created_before`, the earlier bound applies.
    @Test(arguments: [("2027-01-15T08:00:01Z", true), ("2020-01-01T00:00:00Z", false)])
    func earlierOfCursorAndCreatedBeforeApplies(time: String, isCursor: Bool) async throws {
        _ = try await api(.get, "/api/tasks?created_before=\(time)&cursor=\(Samples.id)")
        let before = try #require(api.service.update { $0.queries.last?.before })
        #expect((before == Samples.id) == isCursor)
        #expect(before <= Samples.id)
    }

    @Test(arguments: [
        ("created_after=yesterday", "?created_after", "RFC 3339"), ("created_before=", "?created_before", "RFC 3339"),
        ("created_after=2027-01-15T08:00:00Z&created_before=2027-01-15T08:00:00Z", "?created_before", "later than"),
        ("metadata.=1", "?metadata.", "1 to 64 bytes"), ("metadata=1", "?metadata", "is not a known query parameter"),
        ("metadata." + String(repeating: "k", count: 65) + "=1", "?metadata.", "1 to 64 bytes"),
        ("metadata.k=" + String(repeating: "v", count: 513), "?metadata.k", "at most 512 bytes"),
        ("metadata.k=1&metadata.k=2", "?metadata.k", "must not appear more than once"),
        ("queue=" + String(repeating: "q", count: 64), "?queue", "at most 63 bytes"),
        ("task_type=" + String(repeating: "t", count: 64), "?task_type", "at most 63 bytes"),
        ((0...16).map { "metadata.k\($0)=1" }.joined(separator: "&"), "?metadata.", "16 times"),
    ])
    func invalidSearchIsRejectedWithFieldPointer(query: String, pointer: String, reason: String) async throws {
        let response = try await api(.get, "/api/tasks?\(query)")
        #expect(response.status == 422)
        let error = try #require(try response.problem().errors.first)
        #expect(error.pointer == pointer)
        #expect(error.detail.contains(reason), "\(error.detail)")
        #expect(api.service.update { $0.queries }.isEmpty)
    }

    /// Clients must not mistake a search that stopped early for a search with no matches.
    @Test func incompleteSearchReturnsACursor() async throws {
        api.service.update {
            $0.page = TaskPage(tasks: [], next: Samples.id, searchedUntil: Samples.id, missing: [])
        }
        let list = try await api(.get, "/api/tasks?metadata.k=v").decoded(as: TaskListDocument.self)
        #expect(list.searchedUntil == Samples.id)
        #expect(list.nextCursor == Samples.id, "clients that do not know this field can still paginate")
    }

    // MARK: Dead letter groups

    @Test func deadLettersAreReportedInGroups() async throws {
        let response = try await api(.get, "/api/dead-letters/groups?queue=mail&task_type=a&age=1.5&error=no%20*")
        #expect(
            api.service.update { $0.queries } == [
                TaskQuery(statuses: [.failed], queue: "mail", taskType: "a", age: .milliseconds(1500), error: "no *")
            ])
        let document = try response.decoded(as: DeadLetterGroupsDocument.self)
        #expect(document == DeadLetterGroupsDocument(Samples.deadLetterGroups))
        #expect(document.groups.map(\.count) == [8, 7])
        #expect(document.groups.last?.queues == ["default", "mail"])
        #expect((document.searched, document.missing) == (20, ["node-2"]))
        for (query, pointer) in [("age=x", "?age"), ("limit=5", "?limit")] {
            let rejected = try await api(.get, "/api/dead-letters/groups?\(query)")
            #expect(try rejected.problem().errors.map(\.pointer) == [pointer])
        }
    }

    @Test func onlyTheHundredLargestGroupsAreReported() {
        let groups = (1...150).map { number in
            DeadLetterGroup(
                .init(error: "e\(number)", message: ""), count: number, queues: [], taskTypes: [], newest: Samples.time,
                oldest: Samples.time, sample: Samples.id)
        }
        let document = DeadLetterGroupsDocument(
            ClusterResult(DeadLetterGroups(groups, searched: 0), missing: []))
        #expect(document.groups.map(\.count) == (51...150).reversed())
    }

    // MARK: Node commands

    @Test(arguments: [("drain", "draining", false), ("leave", "leaving", true)])
    func anyMemberCanBeDrainedOrRemoved(action: String, status: String, leaves: Bool) async throws {
        let response = try await api(.post, "/api/nodes/node-2/\(action)")
        #expect(response.status == 202)
        #expect(try response.decoded(as: StatusDocument.self) == StatusDocument(status: status, node: "node-2"))
        #expect(api.service.update { $0.drainedNodes } == [Samples.node(2): leaves])
    }

    @Test(arguments: [
        ("node-22", NodeAdminOutcome.unknownNode([Samples.node(1), Samples.node(2)]), 404, "did you mean \"node-2\""),
        ("zebra", .unknownNode([Samples.node(1), Samples.node(2)]), 404, "the members are node-1, node-2"),
        ("NODE", .accepted, 404, "is not a valid node name"), ("node-2", .unavailable("it is away"), 503, "it is away"),
        ("node-2", .unsupported, 409, "controls its log level"),
    ])
    func failedNodeCommandReportsTheReason(node: String, outcome: NodeAdminOutcome, status: Int, reason: String)
        async throws
    {
        api.service.update { $0.nodeAdminOutcome = outcome }
        let response = try await api(.post, "/api/nodes/\(node)/drain")
        #expect(response.status == status)
        #expect(try response.problem().detail.contains(reason))
    }

    private func setLogLevel(_ body: String) async throws -> TestResponse {
        try await api(
            .put, "/api/nodes/node-2/log-level", headers: [.contentType: "application/json"], body: body)
    }

    @Test func logLevelCanBeSetOnAnyMember() async throws {
        let permanent = try await setLogLevel(#"{"level":"debug"}"#)
        #expect(permanent.status == 200)
        #expect(permanent.text == #"{"node":"node-2","level":"debug","for":null}"#)
        #expect(
            try await setLogLevel(#"{"for":1.5,"level":"trace"}"#).text
                == #"{"node":"node-2","level":"trace","for":1.5}"#)
        #expect(api.service.update { $0.logLevelChanges } == ["node-2 debug", "node-2 trace 1.5 seconds"])
    }

    @Test(arguments: [
        ("{}", "/level"), (#"{"level":null}"#, "/level"), (#"{"level":"loud"}"#, "/level"),
        (#"{"level":"info","for":0}"#, "/for"), (#"{"level":"info","for":604801}"#, "/for"),
        (#"{"level":"info","until":1}"#, "/until"), ("[]", ""),
    ])
    func invalidLogLevelIsRejectedWithFieldPointer(body: String, pointer: String) async throws {
        let response = try await setLogLevel(body)
        #expect(response.status == 422)
        #expect(try response.problem().errors.map(\.pointer) == [pointer])
        #expect(api.service.update { $0.logLevelChanges }.isEmpty)
    }
}
