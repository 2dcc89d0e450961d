import ApusMutator
import Testing

@testable import ApusSimulator

/// A request that a frozen node or a proxy has delayed must not replace a later checkpoint.
@Suite(.secondTier) struct CheckpointOrderTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster(nodes: 3) }

    private func lease() throws -> (lease: String, checkpoint: String?) {
        let body = #"{"worker": "w", "task_types": ["work"], "lease_seconds": 600}"#
        let response = try cluster.request("POST", "/api/leases", body, at: 0)
        return (try #require(response["leases.0.lease"], "\(response.text)"), response["leases.0.task.checkpoint"])
    }

    @discardableResult
    private func save(_ value: Int, sequence: String?, under lease: String, status: Int = 200) throws -> String {
        let response = try cluster.request(
            "POST", "/api/leases/\(lease)/progress", #"{"checkpoint": \#(value)}"#, at: 0,
            headers: sequence.map { ["Apus-Sequence": $0] } ?? [:])
        try #require(response.status == status, "\(response.text)")
        return response.text
    }

    /// Ends the attempt, and leases the next one.
    private func nextAttempt(after lease: String) throws -> (lease: String, checkpoint: String?) {
        try cluster.post("/api/leases/outcomes", #"[{"lease": "\#(lease)", "release": true}]"#)
        return try self.lease()
    }

    @Test(arguments: [false, true]) func delayedCheckpointIsIgnored(ownerRestarts: Bool) throws {
        try cluster.submit(at: 1)
        let first = try lease().lease
        try save(10, sequence: "1", under: first)
        try save(20, sequence: "18446744073709551615", under: first)
        if ownerRestarts { try cluster.restartNode(1) }
        try save(10, sequence: "1", under: first)
        let second = try nextAttempt(after: first)
        #expect(second.checkpoint == "20")

        // Each attempt has its own numbers.
        try save(30, sequence: "1", under: second.lease)
        #expect(try nextAttempt(after: second.lease).checkpoint == "30")
    }

    @Test func checkpointWithoutHigherPredecessorIsStored() throws {
        try cluster.submit(at: 1)
        var lease = try lease().lease
        for (value, sequence) in [(1, nil), (2, "5")] {
            try save(0, sequence: "5", under: lease)
            try save(value, sequence: sequence, under: lease)
            try save(0, sequence: "4", under: lease)
            let next = try nextAttempt(after: lease)
            #expect(next.checkpoint == "\(value)")
            lease = next.lease
        }
    }

    @Test(arguments: ["0", "-1", "1.5", "", "18446744073709551616"]) func invalidNumberIsRejected(text: String) throws {
        try cluster.submit()
        let lease = try lease().lease
        #expect(try save(1, sequence: text, under: lease, status: 400).contains("Apus-Sequence"))
        #expect(try nextAttempt(after: lease).checkpoint == "null")
    }
}
