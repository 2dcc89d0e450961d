import ApusPrimitives
import ApusWire
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusPeers

extension ProcessTests {
    /// Somebody who is no node reaches the port for links, and knows the name of the cluster.
    @Suite struct Intruders {
        @Test func whoIsNoMemberCannotTellANodeToLeave() async throws {
            try await LocalCluster.run(.init(nodes: 1)) { cluster in
                let node = cluster.nodes[0]
                var order = ByteWriter()
                order.writeNodeAdminRequest(.leave)
                for _ in 0..<3 {
                    let link = try StrangerLink(to: node.peerPort, as: "nobody")
                    link.send(.request, Frame(MessageTag.order.rawValue, order.bytes))
                    let objection = try #require(try link.answer().flatMap { RemoteError($0) })
                    #expect(objection.reason.contains("nobody is not a cluster member"))
                    #expect(!objection.wasExecuted)
                }
                let accepted = try await node.submit("echo", "1")
                #expect(try await cluster.outcomes(of: [accepted.id]).first?.status == "completed")
                #expect(node.isAlive)
                let log = try String(decoding: Data(contentsOf: URL(filePath: node.log)), as: UTF8.self)
                #expect(
                    log.components(separatedBy: "rejected a members-only message from an unknown node").count == 2,
                    "once a minute")
                try await cluster.awaitStatus(
                    at: node, saying: "node-1 rejected an administrative command from nobody",
                    "restrict its peer port (--peer)")
            }
        }

        @Test func strangersDoNotKeepAMemberOut() async throws {
            try allowFiles(2000)
            try await LocalCluster.run { cluster in
                let victim = cluster.nodes[0]
                try await cluster.nodes[1].kill()
                let strangers = try Crowd(of: 1100, at: victim.peerPort)
                try await cluster.awaitStatus(
                    at: victim, saying: "node-1 rejected", "connections from unknown peers", "restrict its peer port"
                )
                // It has to link the first one anew, and needs it once the third one is gone.
                try cluster.nodes[1].start()
                try await cluster.awaitHealthy(within: .seconds(20))
                try await cluster.nodes[2].kill()
                let ids = try await cluster.nodes[1].submit(100, "echo", "1")
                let tasks = try await cluster.outcomes(of: ids, from: [victim, cluster.nodes[1]])
                #expect(tasks.allSatisfy { $0.status == "completed" })
                #expect(strangers.count == 1100)
            }
        }

        /// Links that stay open for as long as it lives.
        private final class Crowd {
            private let links: [Box]
            var count: Int { links.count }

            private final class Box {
                let link: StrangerLink
                init(_ link: consuming StrangerLink) { self.link = link }
            }

            init(of count: Int, at port: UInt16) throws {
                links = try (0..<count).map { Box(try StrangerLink(to: port, as: "nobody-\($0)")) }
            }
        }

        private func allowFiles(_ count: rlim_t) throws {
            var limit = rlimit()
            getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
            guard limit.rlim_cur < count else { return }
            limit.rlim_cur = min(count, limit.rlim_max)
            guard setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0 else {
                throw HarnessError("setrlimit: \(String(cString: strerror(errno)))")
            }
        }
    }
}
