import ApusMutator
import Testing

@testable import ApusSimulator

/// One filter selects the same tasks for listing, cancelling, retrying and purging.
@Suite(.secondTier) struct CommonFilterTests {
    private let cluster: APICluster

    /// Gives the customers 1 and 10 two dead letters and two delayed tasks each: a plain task and a step.
    init() throws {
        cluster = try APICluster(nodes: 3)
        for delay in [0, 3600] {
            for customer in ["1", "10"] {
                let keys = #""fairness_key": "c\#(customer)", "ordering_key": "o\#(customer)""#
                let fields = #"\#(keys), "metadata": {"customer": "\#(customer)"}, "payload": 0, "delay": \#(delay)"#
                try cluster.submit(fields)
                try cluster.submitWorkflow(["a": fields])
            }
            try cluster.runReadyTasks(failing: ["0", "a"])
        }
    }

    private func count(_ path: String) throws -> Int {
        let page = try cluster.request("GET", path)
        return (0..<20).count { page["tasks.\($0).id"] != nil }
    }

    @Test(arguments: [
        ("fairness_key=c1", #""fairness_key": "c1""#), ("ordering_key=o1", #""ordering_key": "o1""#),
        ("metadata.customer=1", #""metadata": {"customer": "1"}"#),
    ])
    func filterSelectsExactlyOneCustomer(query: String, fields: String) throws {
        #expect(try count("/api/tasks?\(query)") == 4 && count("/api/dead-letters?\(query)") == 2)
        for action in ["retry", "purge"] {
            #expect(
                try cluster.request("POST", "/api/dead-letters/\(action)", #"{\#(fields), "dry_run": true}"#)["count"]
                    == "2")
        }
        #expect(try count("/api/dead-letters") == 4)
        #expect(try cluster.request("DELETE", "/api/tasks?\(query)")["cancelled"] == "2")
        #expect(try cluster.request("POST", "/api/dead-letters/retry", "{\(fields)}")["count"] == "2")
        #expect(try cluster.runReadyTasks().count == 2 && count("/api/dead-letters?fairness_key=c10") == 2)
    }

    @Test func invalidFilterChangesNothing() throws {
        let invalid = [
            #""fairness_key": """#, #""fairness_key": null"#, #""ordering_key": 1"#, #""metadata": {}"#, #""text": """#,
            #""error": """#, #""customer": "1""#, #""dry_run": null"#, #""dry_run": "yes""#,
        ]
        for fields in invalid {
            #expect(try cluster.request("POST", "/api/dead-letters/purge", "{\(fields)}").status == 422, "\(fields)")
        }
        for query in ["fairness_key=", "text=", "metadata=1", "dryrun=true&queue=default"] {
            #expect((400..<500).contains(try cluster.request("DELETE", "/api/tasks?\(query)").status), "\(query)")
        }
        #expect(try count("/api/dead-letters") == 4 && count("/api/tasks?status=cancelled") == 0)
    }
}
