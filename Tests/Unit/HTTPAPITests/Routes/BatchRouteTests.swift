import ApusAPIModel
import ApusPrimitives
import ApusService
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

private let ndjsonHeaders: HTTPFields = [.contentType: "application/x-ndjson"]

@Suite struct BatchRouteTests {
    let api = RouteHarness()

    @Test(arguments: [
        (#"[{"task_type":"a"}, {"task_type":"b"}]"#, false, 2), ("[]", false, 0),
        ("{\"task_type\":\"a\"}\n\n  \r\n{\"task_type\":\"b\"}", true, 2), ("{\"task_type\":\"a\"}\n", false, 1),
        ("", true, 0),
    ])
    func validBatchesAreAccepted(body: String, isNDJSON: Bool, count: Int) async throws {
        let response = try await api.submit(body, to: "/api/tasks/batch", headers: isNDJSON ? ndjsonHeaders : [:])
        #expect(response.status == 202)
        let batch = try response.decoded(as: BatchDocument.self)
        #expect(batch.accepted == count)
        #expect(api.service.submitted.count == count)
        #expect(batch.rejected == 0)
        #expect(batch.durability == (batch.accepted > 0 ? "replicated" : nil))
    }

    @Test(arguments: ["", " \n "]) func emptyBodyIsRejected(body: String) async throws {
        let response = try await api.submit(body, to: "/api/tasks/batch")
        #expect(response.status == 400)
    }

    @Test func invalidTasksAreRejectedIndividually() async throws {
        let body = #"[{"task_type":"a"},{"task_type":"a","priority":0},7,{"task_type":"unknown"},{"task_type":"b"}]"#
        let response = try await api.submit(body, to: "/api/tasks/batch")
        #expect(response.status == 207)
        let batch = try response.decoded(as: BatchDocument.self)
        #expect(batch.accepted == 2)
        #expect(batch.rejected == 3)
        #expect(api.service.submitted.map(\.type) == ["a", "b"])
        guard case .rejected(let invalid) = batch.results[1], case .rejected(let unknown) = batch.results[3] else {
            Issue.record("not in order: \(batch.results)")
            return
        }
        #expect(invalid.errors.map(\.pointer) == ["/priority"])
        #expect(unknown.type == "/docs#unknown-task-type")
    }

    @Test func malformedLineRejectsOnlyThatTask() async throws {
        let response = try await api.submit(
            "{\"task_type\":\"a\"}\n{\"tas\n{\"task_type\":\"b\"} 1\n", to: "/tasks/batch", headers: ndjsonHeaders)
        #expect(response.status == 207)
        let batch = try response.decoded(as: BatchDocument.self)
        #expect(batch.accepted == 1)
        guard case .rejected(let second) = batch.results[1], case .rejected(let third) = batch.results[2] else {
            Issue.record("not in order: \(batch.results)")
            return
        }
        #expect(second.offset == 23)
        #expect(third.offset == 42)
    }

    @Test func malformedArrayRejectsTheWholeBatch() async throws {
        let response = try await api.submit(#"[{"task_type":"a"},{"task_type":"b"},]"#, to: "/api/tasks/batch")
        #expect(response.status == 400)
        #expect(try response.problem().offset == 37)
        #expect(api.service.submitted.isEmpty)
    }

    @Test(arguments: [true, false])
    func batchSizeIsLimited(isNDJSON: Bool) async throws {
        func body(_ count: Int) -> String {
            let tasks = repeatElement(#"{"task_type":"a"}"#, count: count)
            return isNDJSON ? tasks.joined(separator: "\n") : "[" + tasks.joined(separator: ",") + "]"
        }
        let tooLarge = try await api.submit(
            body(Limits.batchTasks + 1), to: "/api/tasks/batch", headers: isNDJSON ? ndjsonHeaders : [:])
        #expect(tooLarge.status == 413)
        _ = try tooLarge.problem()
        #expect(api.service.submitted.isEmpty)
        let full = try await api.submit(
            body(Limits.batchTasks), to: "/api/tasks/batch", headers: isNDJSON ? ndjsonHeaders : [:])
        #expect(full.status == 202)
        #expect(api.service.submitted.count == Limits.batchTasks)
    }

    @Test func errorsPerTaskAreLimited() async throws {
        let fields = (0..<50).map { "\"z\($0)\":0" }.joined(separator: ",")
        let response = try await api.submit("[{\(fields)}]", to: "/api/tasks/batch")
        guard case .rejected(let problem) = try response.decoded(as: BatchDocument.self).results.first else {
            Issue.record("was not rejected")
            return
        }
        #expect(problem.errors.count == APILimits.reportedBatchErrors)
    }

    @Test(arguments: [
        (SubmissionRejection.full(retryAfter: 7), 503, "7" as String?), (.unavailable("no majority"), 503, "1"),
        (.diskFull([FullDisk(node: Samples.node(1), directory: "/var/a")]), 507, nil),
        (.unconfirmed(Samples.id), 504, nil),
    ])
    func clusterRejectionIsReportedForEachTask(
        rejection: SubmissionRejection, status: Int, retryAfter: String?
    ) async throws {
        api.service.update { $0.rejection = rejection }
        let response = try await api.submit(#"[{"task_type":"a"},{"task_type":"b"}]"#, to: "/api/tasks/batch")
        #expect(response.status == 207)
        #expect(response.headers[.retryAfter] == retryAfter)
        let results = try response.decoded(as: BatchDocument.self).results
        let statuses = results.map { if case .rejected(let problem) = $0 { problem.status } else { 0 } }
        #expect(statuses == [status, status])
    }

    @Test func responseReportsTheWeakestDurability() async throws {
        api.service.update { $0.durability = .degraded }
        let response = try await api.submit(#"[{"task_type":"a"}]"#, to: "/api/tasks/batch")
        #expect(try response.decoded(as: BatchDocument.self).durability == "degraded")
    }
}
