import ApusMutator
import ApusPrimitives
import ApusWire
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusPeers

extension ProcessTests {
    /// A non-member that knows the cluster name connects to the peer port.
    @Suite(.secondTier) struct UnauthenticatedPeers {
        @Test func leaveCommandFromNonMemberIsRejected() async throws {
            try await LocalCluster.run(.init(nodes: 1)) { cluster in
                let node = cluster.nodes[0]
                var command = ByteWriter()
                command.writeNodeAdminRequest(.leave)
                for _ in 0..<3 {
                    let link = try UnauthenticatedLink(to: node.peerPort, as: "nobody")
                    link.send(.request, Frame(MessageTag.adminRequest.rawValue, command.bytes))
                    let remoteError = try #require(try link.readResponse().flatMap { RemoteError($0) })
                    #expect(remoteError.reason.contains("nobody is not a cluster member"))
                    #expect(!remoteError.wasExecuted)
                }
                let accepted = try await node.submit("echo", "1")
                #expect(try await cluster.awaitOutcomes(of: [accepted.id]).first?.status == "completed")
                #expect(node.isAlive)
                let log = try String(decoding: Data(contentsOf: URL(filePath: node.log)), as: UTF8.self)
                #expect(
                    log.components(separatedBy: "rejected a members-only message from an unknown node").count == 2,
                    "logged at most once per minute")
                try await cluster.awaitStatus(
                    at: node, containing: "node-1 rejected an administrative command from nobody",
                    "restrict its peer port (--peer)")
            }
        }

        @Test func manyUnknownPeersDoNotPreventMemberFromConnecting() async throws {
            try raiseOpenFileLimit(2000)
            try await LocalCluster.run { cluster in
                let victim = cluster.nodes[0]
                try await cluster.nodes[1].kill()
                let unknownPeers = try IdleConnections(of: 1100, at: victim.peerPort)
                try await cluster.awaitStatus(
                    at: victim, containing: "node-1 rejected", "connections from unknown peers",
                    "restrict its peer port"
                )
                // The restarted node must open a new link to the first node, and depends on that link after the third
                // node is killed.
                try cluster.nodes[1].start()
                try await cluster.awaitHealthy(within: .seconds(20))
                try await cluster.nodes[2].kill()
                let ids = try await cluster.nodes[1].submit(100, "echo", "1")
                let tasks = try await cluster.awaitOutcomes(of: ids, from: [victim, cluster.nodes[1]])
                #expect(tasks.allSatisfy { $0.status == "completed" })
                #expect(unknownPeers.count == 1100)
            }
        }

        /// Peer links that stay open for the lifetime of this object.
        private final class IdleConnections {
            private let links: [Box]
            var count: Int { links.count }

            private final class Box {
                let link: UnauthenticatedLink
                init(_ link: consuming UnauthenticatedLink) { self.link = link }
            }

            init(of count: Int, at port: UInt16) throws {
                links = try (0..<count).map { Box(try UnauthenticatedLink(to: port, as: "nobody-\($0)")) }
            }
        }

        private func raiseOpenFileLimit(_ count: rlim_t) throws {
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
