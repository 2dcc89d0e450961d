import ApusAPIModel
import ApusAPIReports
import Foundation

@testable import ApusClientCommands

/// Builds the API documents that the nodes of a sample cluster would return.
struct SampleCluster {
    struct Node {
        var name: String
        var state = "alive"
        var generation = 1
        var busy = 2
        var slots = 4
        var completed = 100
        /// When the node entered its state, in seconds after the start of the scenario.
        var since = 0.0
    }

    var nodes = [Node(name: "node-1"), Node(name: "node-2"), Node(name: "node-3")]
    var isFullyReplicated = true
    var failovers: [String] = []
    var warnings: [String] = []

    static func time(_ seconds: Double) -> String {
        let milliseconds = Int((seconds * 1000).rounded())
        return "2026-12-22T14:03:\(10 + milliseconds / 1000).\(String(String(1000 + milliseconds % 1000).dropFirst()))Z"
    }

    func document() throws -> ClusterDocument {
        let members = nodes.map { node in
            let isAlive = node.state == "alive"
            return #"""
                {"name": "\#(node.name)", "state": "\#(node.state)", "since": "\#(Self.time(node.since))",
                 "generation": \#(node.generation), "incarnation": 0, "http": "127.0.0.1:8000", "peer": "127.0.0.1:9000",
                 "gossip": "127.0.0.1:9000", "slots": \#(node.slots), "busy": \#(isAlive ? "\(node.busy)" : "null"),
                 "load": {"ready": 10, "open": 20, "head_priority": 5, "oldest_age_seconds": 1.8, "free_slots": 2,
                          "draining": false},
                 "completed": \#(isAlive ? "\(node.completed)" : "null"), "failed": 0, "duplicates_discarded": 0,
                 "ran": \#(isAlive ? "\(node.completed / 2)" : "null"),
                 "stolen": 7, "view": {"number": 7, "digest": "0011223344556677"}, "voter": true, "data_age_seconds": 0,
                 "registry": {"connected": true, "unwritten_results": 0}}
                """#
        }
        let text = #"""
            {"status": "\#(isFullyReplicated ? "healthy" : "degraded")", "name": "shop", "answered_by": "node-1",
             "view": {"number": 7, "digest": "0011223344556677", "agree": true, "voters": ["node-1"], "copies": 2},
             "members": [\#(members.joined(separator: ","))],
             "ledgers": [{"id": 1, "term": 1, "primary": "node-1", "backups": [], "founder": "node-1", "available": true,
                          "fully_replicated": \#(isFullyReplicated), "open_tasks": 3}],
             "takeovers": [\#(failovers.joined(separator: ","))], "recovered": 0, "lost": 0, "losses": [],
             "dead_letters": {"count": 0, "bytes": 0, "dropped": 0}, "outcomes": {"count": 0, "bytes": 0, "cut": 0},
             "queued_bytes": 0, "warnings": [\#(warnings.map { "\"\($0)\"" }.joined(separator: ","))]}
            """#
        return try JSONDecoder().decode(ClusterDocument.self, from: Data(text.utf8))
    }

    /// Returns a sample for `top`, with task types, queues and slots.
    func sample(at time: Double) throws -> TopSample {
        func times(_ p95: String, mean: Double = 0) -> String {
            #"{"p50": null, "p95": \#(p95), "p99": null, "mean": \#(mean)}"#
        }
        let types = [
            ("email", 3, 61.0, 0.7, "2.1", "0.14"), ("idle", 0, 0, 0, "null", "null"),
            ("resize-photo", 5, 8.1, 0, "0.3", "0.9"), ("report", 0, 0.1, 0, "0.012", "300"),
        ].map { name, running, done, failed, wait, run in
            #"""
            {"name": "\#(name)", "running": \#(running), "recent": {"seconds": 60, "completion_rate": \#(done),
             "failure_rate": \#(failed), "wait": \#(times(wait)), "run": \#(times(run, mean: name == "report" ? 20 : 0))}}
            """#
        }
        let queues = [("images", "0.2", false, 21), ("mail", "1.8", false, 391), ("reports", "900", true, 70)].map {
            name, oldest, isPaused, ready in
            #"""
            {"name": "\#(name)", "depth": {"pending": \#(ready), "processing": 2}, "oldest_age_seconds": \#(oldest),
             "settings": {"paused": \#(isPaused), "weight": 1}, "missing": [], "recent": {"seconds": 60, "arrival_rate": 40,
             "completion_rate": 62, "wait": \#(times("2.1")), "run": \#(times("0.14"))}}
            """#
        }
        let slots = #"""
            {"slots": 12, "busy": 8, "nodes": [{"node": "node-1", "reachable": true, "task_types": [], "slots": [
             {"slot": 0, "busy": true, "task_id": "01980f4e-5b6a-7c3d-8e9f-0123456789ab", "task_type": "email",
              "queue": "mail", "owner": "node-1", "since": "2026-12-22T14:03:09.000Z"}, {"slot": 1, "busy": false}]}]}
            """#
        func decoded<Document: Decodable>(_ text: String, as type: Document.Type) throws -> Document {
            try JSONDecoder().decode(type, from: Data(text.utf8))
        }
        return TopSample(
            at: time, cluster: try document(),
            queues: try decoded("[\(queues.joined(separator: ","))]", as: [QueueDocument].self),
            workers: try decoded(slots, as: WorkersDocument.self),
            types: try decoded("[\(types.joined(separator: ","))]", as: [TaskTypeStatsDocument.Entry].self))
    }
}
