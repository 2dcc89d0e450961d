import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusHTTPAPI

/// Tests the requests and responses of the worker API.
@Suite struct LeaseRouteTests {
    let api = RouteHarness()

    private func errors(_ body: String, at path: String = "/api/leases") async throws -> [String] {
        let response = try await api(.post, path, body: body)
        #expect(response.status == 422)
        return try response.decoded(as: ProblemDocument.self).errors.map { "\($0.pointer): \($0.detail)" }
    }

    @Test func allLeaseRequestFieldsAreParsed() async throws {
        let lease = Samples.lease
        let response = try await api(
            .post, "/api/leases",
            body: """
                {"worker": "pdf-1", "task_types": ["resize", "a b"], "queues": ["mail"], "max": 4, "wait": 1.5,
                 "lease_seconds": 5, "holding": ["\(lease)"], "outcomes": [{"lease": "\(lease)", "result": [1.50]}]}
                """)
        #expect(response.status == 200)
        let request = try #require(api.service.update { $0.leaseRequests }.first)
        #expect(request.worker.rawValue == "pdf-1" && request.taskTypes == ["resize", "a b"])
        #expect(request.queues == ["mail"] && request.limit == 4 && request.heldLeases == [lease])
        #expect(request.wait == .milliseconds(1500) && request.leaseDuration == .seconds(5))
        #expect(api.service.update { $0.reportedOutcomes } == [.completed(Array("[1.50]".utf8))])
    }

    @Test func aLeaseStaysHeldWhileItsOutcomeCannotBeRecorded() async throws {
        let body = """
            {"worker": "w", "task_types": ["a"], "holding": [], "outcomes": [{"lease": "\(Samples.lease)", "result": 1}]}
            """
        _ = try await api(.post, "/api/leases", body: body)
        api.service.update { $0.leaseVerdict = .unavailable("the owner is unreachable") }
        _ = try await api(.post, "/api/leases", body: body)
        #expect(api.service.update { $0.leaseRequests.map(\.heldLeases) } == [[], [Samples.lease]])
    }

    @Test func workerHeaderIsParsed() async throws {
        func workerInfo(_ header: String) async throws -> WorkerInfo? {
            let response = try await api(
                .post, "/api/leases", headers: [.apusWorker: header, .contentType: "application/json"],
                body: #"{"worker":"w","task_types":["a"]}"#)
            #expect(response.status == 200, "\(response.text)")
            return api.service.update { $0.leaseRequests.last?.info }
        }
        #expect(
            try await workerInfo(#"host="web-3", pid=77, slots=8, stuck=0, app="shop 41", library="python 1.2""#)
                == WorkerInfo(host: "web-3", process: 77, slots: 8, stuck: 0, app: "shop 41", library: "python 1.2"))
        // Unknown members, such as those that a later version may send, are ignored.
        #expect(
            try await workerInfo(#"new=(1 "a";b 2.5);c=?0, flag, host=%"z%c3%bcrich";x=:aGk=:, at=@1700000000, host=w"#)
                == WorkerInfo(host: "w"))
        #expect(
            try await workerInfo("app=\"\(String(repeating: "x", count: 300))\"")?.app?.utf8.count
                == Limits.workerInfoBytes)
        #expect(try await workerInfo("") == WorkerInfo())
    }

    @Test(arguments: [
        "host", "host=", "host=\"a", "pid=x", "pid=-1", "pid=1.5", "slots=1001", "a=1 b=2", "a=1,", "A=1", "=", "a=(1",
        "host=%\"%1b[31m\"", "a=--1", "a=\"\\x\"",
    ])
    func malformedWorkerHeaderIsRejected(header: String) async throws {
        let response = try await api(
            .post, "/api/leases", headers: [.apusWorker: header, .contentType: "application/json"],
            body: #"{"worker":"w","task_types":["a"]}"#)
        let problem = try response.problem()
        #expect(problem.status == 400 && problem.detail.hasPrefix("Apus-Worker: "), "\(problem.detail)")
        #expect(problem.errors.map(\.pointer) == ["Apus-Worker"])
        #expect(api.service.update { $0.leaseRequests.isEmpty })
    }

    @Test func omittedFieldsUseDefaults() async throws {
        _ = try await api(.post, "/api/leases", body: #"{"worker":"w","task_types":[],"holding":null,"max":null}"#)
        let request = try #require(api.service.update { $0.leaseRequests }.first)
        #expect(request.limit == 1 && request.wait == .zero && request.leaseDuration == .seconds(30))
        #expect(request.heldLeases == nil && request.queues == [])
    }

    @Test func invalidRequestReportsAllErrorsAndHasNoEffect() async throws {
        let found = try await errors(
            """
            {"worker": "W!", "task_types": ["", "apus.x"], "max": 1001, "wait": 61, "lease_seconds": 4, "queues": ["A"],
             "holding": ["x"], "outcomes": [{"lease": "\(Samples.lease)"}, {"lease": "\(Samples.lease)", "result": 1, "error": {}}]}
            """)
        #expect(
            found.map { String($0.prefix { $0 != ":" }) } == [
                "/worker", "/task_types/0", "/task_types/1", "/max", "/wait", "/lease_seconds", "/queues/0",
                "/holding/0",
                "/outcomes/0", "/outcomes/1",
            ])
        #expect(try await errors("{}") == ["/worker: is required", "/task_types: is required"])
        #expect(api.service.update { $0.leaseRequests.isEmpty && $0.reportedOutcomes.isEmpty })
    }

    /// Silently skipping a null would lose an outcome or let another worker take over a held lease.
    @Test func nullIsRejectedForRequiredValues() async throws {
        let lease = "\(Samples.lease)"
        #expect(
            try await errors(#"{"worker":null,"task_types":null,"holding":[null],"queues":[null],"outcomes":[null]}"#)
                .map { String($0.prefix { $0 != ":" }) } == [
                    "/worker", "/task_types", "/holding/0", "/queues/0", "/outcomes/0",
                ])
        for outcome in [
            "null", "[null]", #"[{"lease":null,"result":1}]"#, #"[{"lease":"\#(lease)","error":null}]"#,
            #"[{"lease":"\#(lease)","release":null}]"#,
        ] {
            #expect(try await errors(outcome, at: "/api/leases/outcomes").count == 1, "\(outcome)")
        }
        #expect(try await errors("null", at: "/api/leases/\(lease)/fail").count == 1)
        #expect(api.service.update { $0.leaseRequests.isEmpty && $0.reportedOutcomes.isEmpty })
    }

    @Test func attemptCanBeCompletedReleasedOrFailed() async throws {
        let path = "/api/leases/\(Samples.lease)"
        #expect(try await api(.post, path + "/complete", body: #"{"result":{"a" : 1}}"#).status == 200)
        #expect(try await api(.post, path + "/complete", body: nil).status == 200)
        #expect(try await api(.post, path + "/release", body: nil).status == 200)
        let trace = String(repeating: "é", count: 3000) + "the end"
        _ = try await api(
            .post, path + "/fail", body: #"{"type":"KeyError","message":"\#(trace)","retryable":false,"retry_after":2}"#
        )
        let settled = api.service.update { $0.reportedOutcomes }
        #expect(
            settled.prefix(3) == [.completed(Array(#"{"a" : 1}"#.utf8)), .completed(Array("null".utf8)), .released])
        guard case .failed(let failure)? = settled.last else {
            Issue.record("the task did not fail")
            return
        }
        #expect(failure.type == "KeyError" && !failure.isRetryable && failure.retryAfter == 2000)
        #expect(failure.message.utf8.count <= Limits.errorBytes && failure.message.hasSuffix("éthe end"))
    }

    @Test func malformedLeaseReturnsNotFound() async throws {
        for action in ["complete", "fail", "release", "extend"] {
            #expect(try await api(.post, "/api/leases/nonsense/\(action)", body: "{}").status == 404)
        }
    }

    @Test func unrecordedOutcomeMustBeResent() async throws {
        api.service.update { $0.leaseVerdict = .unavailable("nobody") }
        let path = "/api/leases/\(Samples.lease)/complete"
        #expect(try await api(.post, path, body: "{}").status == 503)
        // In a batch, one unrecorded outcome must not fail the other outcomes.
        let response = try await api(
            .post, "/api/leases/outcomes", body: #"[{"lease":"\#(Samples.lease)","release":true}]"#)
        #expect(response.status == 200 && response.text.contains(#""recorded":false,"status":null"#))
    }

    @Test func taskTypeSettingsCanBeChangedAndAreValidated() async throws {
        let path = "/api/task-types/resize"
        let response = try await api(
            .patch, path,
            body: #"{"endpoint":"https://e.org/t","concurrency_per_node":2,"breaker":{"failures":3,"rest":1.5}}"#)
        #expect(
            response.status == 200
                && response.text
                    == #"{"endpoint":"https://e.org/t","concurrency_per_node":2,"breaker":{"failures":3,"rest":1.5}}"#
        )
        #expect(
            try await api(.patch, path, body: #"{"endpoint":null,"concurrency_per_node":null,"breaker":null}"#).text
                == #"{"endpoint":null,"concurrency_per_node":null,"breaker":null}"#)
        func errorPointers(_ body: String) async throws -> [String] {
            let response = try await api(.patch, path, body: body)
            #expect(response.status == 422)
            return try response.decoded(as: ProblemDocument.self).errors.map(\.pointer)
        }
        #expect(
            try await errorPointers(
                #"{"endpoint":"ftp://x","concurrency_per_node":0,"breaker":{"failures":0,"rest":0,"x":1}}"#)
                == ["/endpoint", "/concurrency_per_node", "/breaker/failures", "/breaker/rest", "/breaker/x"])
        #expect(try await errorPointers("{}") == [""])
        #expect(try await api(.patch, "/api/task-types/apus.deliver", body: "{}").status == 422)
        // Requests to an endpoint are always signed, so setting one without a secret fails immediately, as for
        // callbacks.
        api.service.update { $0.signsCallbacks = false }
        #expect(try await errorPointers(#"{"endpoint":"https://e.org/t"}"#) == ["/endpoint"])
        #expect(try await api(.patch, path, body: #"{"endpoint":null}"#).status == 200)
    }

    /// Clients differ in which characters they percent-encode, and proxies re-encode paths.
    @Test func taskTypeInPathIsPercentDecoded() async throws {
        for name in ["a%20b%2Fc", "%61 b%2fc"] {
            #expect(
                try await api(.patch, "/api/task-types/\(name)", body: #"{"concurrency_per_node":2}"#).status == 200)
        }
        #expect(api.service.settings.lastSeen?.types.map(\.name) == ["a b/c"])
        #expect(try await api(.delete, "/api/task-types/r%65size").status == 204)
    }

    @Test func workerReportsProgressAndCheckpoints() async throws {
        let path = "/api/leases/\(Samples.lease)/progress"
        let body = #"{"progress":0.25,"note":"\#(String(repeating: "é", count: 150))","checkpoint":{"row" : 7}}"#
        #expect(try await api(.post, path, body: body).status == 200)
        #expect(try await api(.post, path, body: #"{"checkpoint":null}"#).status == 200)
        #expect(try await api(.post, path, body: "{}").status == 200)
        let updates = api.service.update { $0.attemptUpdates }
        #expect(updates.map(\.attempt) == Array(repeating: Samples.lease.attempt, count: 3))
        #expect(updates.map(\.checkpoint) == [Array(#"{"row" : 7}"#.utf8), [], nil])
        #expect(updates.map { $0.progress?.thousandths } == [250, nil, nil])
        let note = try #require(updates.first?.progress?.note)
        #expect(note.utf8.count <= Limits.progressNoteBytes && note.hasSuffix("é ..."))
        let large = String(repeating: "1", count: Limits.checkpointBytes + 1)
        #expect(
            try await errors(#"{"progress":2,"note":3,"checkpoint":\#(large),"row":1}"#, at: path).map {
                String($0.prefix { $0 != ":" })
            } == ["/progress", "/note", "/checkpoint", "/row"])
        #expect(try await errors(#"{"note":"half"}"#, at: path) == [#"/progress: is required when "note" is set"#])
        api.service.update { $0.attemptUpdateResponse = .stop(.cancelled) }
        #expect(try await api(.post, path, body: "{}").status == 410)
        api.service.update { $0.attemptUpdateResponse = nil }
        #expect(try await api(.post, path, body: "{}").status == 503)
    }

    @Test func aLostLeaseCannotBeExtended() async throws {
        let path = "/api/leases/\(Samples.lease)/extend"
        #expect(try await api(.post, path, body: #"{"lease_seconds":60}"#).status == 200)
        #expect(api.service.update { $0.extensions } == [.seconds(60)])
        api.service.update { $0.stopped = [StoppedLease(Samples.lease, .timeout)] }
        #expect(try await api(.post, path, body: #"{"lease_seconds":60}"#).status == 410)
        #expect(try await errors("{}", at: path) == ["/lease_seconds: is required"])
    }
}
