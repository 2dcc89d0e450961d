import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Searches for tasks, groups of dead letters, and what any node does for another one.
@Suite struct SearchRouteTests {
    let api = Routes()

    @Test func tasksAreSearchedByMetadataAndTime() async throws {
        let answer = try await api(
            .get,
            "/api/tasks?metadata.customer=7&metadata.a%20b=c%3Dd&created_after=2027-01-15T09:00:00%2B01:00"
                + "&created_before=2027-01-15T08:00:01Z")
        #expect(answer.status == 200)
        var query = TaskQuery(before: TaskID(high: 1_800_000_001_000 << 16, low: 0))
        query.labels = [.init(key: "a b", value: "c=d"), .init(key: "customer", value: "7")]
        query.since = Samples.time
        query.scanLimit = 50_000
        #expect(api.service.update { $0.queries } == [query])
    }

    /// As forms, and most libraries, write it.
    @Test func aPlusIsASpace() async throws {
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
        // In a time it can only be the sign of its offset.
        _ = try await api(.get, "/api/tasks?created_after=2027-01-15T09:00:00+01:00")
        #expect(api.service.update { $0.queries.last?.since } == Samples.time)
    }

    /// A page's cursor and the bound: the earlier one holds.
    @Test(arguments: [("2027-01-15T08:00:01Z", true), ("2020-01-01T00:00:00Z", false)])
    func theEarlierBoundHolds(time: String, isCursor: Bool) async throws {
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
    func badSearchesAreRefusedWithTheirField(query: String, pointer: String, reason: String) async throws {
        let answer = try await api(.get, "/api/tasks?\(query)")
        #expect(answer.status == 422)
        let error = try #require(try answer.problem().errors.first)
        #expect(error.pointer == pointer)
        #expect(error.detail.contains(reason), "\(error.detail)")
        #expect(api.service.update { $0.queries }.isEmpty)
    }

    /// Nobody takes a search that has stopped for one that has found nothing.
    @Test func aStoppedSearchSaysWhereToGoOn() async throws {
        api.service.update {
            $0.page = TaskPage(tasks: [], next: Samples.id, searchedUntil: Samples.id, missing: [])
        }
        let list = try await api(.get, "/api/tasks?metadata.k=v").decoded(as: TaskListDocument.self)
        #expect(list.searchedUntil == Samples.id)
        #expect(list.nextCursor == Samples.id, "clients that know nothing of it go on, too")
    }

    // MARK: Groups

    @Test func deadLettersAreToldInGroups() async throws {
        let answer = try await api(.get, "/api/dead-letters/groups?queue=mail&task_type=a&age=1.5&error=no%20*")
        #expect(
            api.service.update { $0.queries } == [
                TaskQuery(statuses: [.failed], queue: "mail", taskType: "a", age: .milliseconds(1500), error: "no *")
            ])
        let told = try answer.decoded(as: DeadLetterGroupsDocument.self)
        #expect(told == DeadLetterGroupsDocument(Samples.letterGroups))
        #expect(told.groups.map(\.count) == [8, 7])
        #expect(told.groups.last?.queues == ["default", "mail"])
        #expect((told.searched, told.missing) == (20, ["node-2"]))
        for (query, pointer) in [("age=x", "?age"), ("limit=5", "?limit")] {
            let refused = try await api(.get, "/api/dead-letters/groups?\(query)")
            #expect(try refused.problem().errors.map(\.pointer) == [pointer])
        }
    }

    @Test func theHundredLargestAreTold() {
        let groups = (1...150).map { number in
            DeadLetterGroup(
                .init(error: "e\(number)", message: ""), count: number, queues: [], taskTypes: [], newest: Samples.time,
                oldest: Samples.time, sample: Samples.id)
        }
        let told = DeadLetterGroupsDocument(
            DeadLetterOverview(groups: DeadLetterGroups(groups, searched: 0), missing: []))
        #expect(told.groups.map(\.count) == (51...150).reversed())
    }

    // MARK: Other nodes

    @Test(arguments: [("drain", "draining", false), ("leave", "leaving", true)])
    func anyMemberIsRetired(verb: String, status: String, leaves: Bool) async throws {
        let answer = try await api(.post, "/api/nodes/node-2/\(verb)")
        #expect(answer.status == 202)
        #expect(try answer.decoded(as: StatusDocument.self) == StatusDocument(status: status, node: "node-2"))
        #expect(api.service.update { $0.retired } == [Samples.node(2): leaves])
    }

    @Test(arguments: [
        ("node-22", NodeAdminOutcome.unknownNode([Samples.node(1), Samples.node(2)]), 404, "did you mean \"node-2\""),
        ("zebra", .unknownNode([Samples.node(1), Samples.node(2)]), 404, "the members are node-1, node-2"),
        ("NODE", .accepted, 404, "is not a valid node name"), ("node-2", .unavailable("it is away"), 503, "it is away"),
        ("node-2", .unsupported, 409, "controls its log level"),
    ])
    func whoCannotBeToldIsSaid(node: String, outcome: NodeAdminOutcome, status: Int, reason: String) async throws {
        api.service.update { $0.order = outcome }
        let answer = try await api(.post, "/api/nodes/\(node)/drain")
        #expect(answer.status == status)
        #expect(try answer.problem().detail.contains(reason))
    }

    private func set(_ body: String) async throws -> Answer {
        try await api(
            .put, "/api/nodes/node-2/log-level", headers: [.contentType: "application/json"], body: body)
    }

    @Test func anyMemberIsToldWhatToLog() async throws {
        let lasting = try await set(#"{"level":"debug"}"#)
        #expect(lasting.status == 200)
        #expect(lasting.text == #"{"node":"node-2","level":"debug","for":null}"#)
        #expect(try await set(#"{"for":1.5,"level":"trace"}"#).text == #"{"node":"node-2","level":"trace","for":1.5}"#)
        #expect(api.service.update { $0.levels } == ["node-2 debug", "node-2 trace 1.5 seconds"])
    }

    @Test(arguments: [
        ("{}", "/level"), (#"{"level":null}"#, "/level"), (#"{"level":"loud"}"#, "/level"),
        (#"{"level":"info","for":0}"#, "/for"), (#"{"level":"info","for":604801}"#, "/for"),
        (#"{"level":"info","until":1}"#, "/until"), ("[]", ""),
    ])
    func aWrongLevelIsRefusedWithItsField(body: String, pointer: String) async throws {
        let answer = try await set(body)
        #expect(answer.status == 422)
        #expect(try answer.problem().errors.map(\.pointer) == [pointer])
        #expect(api.service.update { $0.levels }.isEmpty)
    }
}
