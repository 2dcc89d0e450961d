import Apus
import ApusWebServer
import Foundation
import Synchronization
import Testing

extension ProcessTests {
    @Suite struct SwiftPaths {
        private final class Asked: Sendable { let targets = Mutex<[String]>([]) }

        /// A proxy may have the nodes below a path.
        @Test(arguments: ["", "/", "/apus", "/apus/"]) func thePathOfAProxyGoesWithEachRequest(path: String)
            async throws
        {
            let polled = Asked()
            try await withNode { request in
                polled.targets.withLock { $0.append(request.head.target) }
                return Response(status: .ok, body: Array("{}".utf8))
            } _: { url in
                _ = try await Client(url + path).call("GET", "/api/queues")
            }
            let prefix = path.contains("apus") ? "/apus" : ""
            #expect(polled.targets.withLock { $0 } == [prefix + "/api/queues"])
        }

        /// The node behind it restarts.
        @Test func aPageOfAProxyIsNoAnswer() async throws {
            let polled = Asked()
            try await withNode { request in
                let isFirst = polled.targets.withLock { targets in
                    targets.append(request.head.target)
                    return targets.count == 1
                }
                return isFirst
                    ? Response(status: .notFound, body: Array("<html>no such site</html>".utf8))
                    : Response(status: .ok, body: Array("{}".utf8))
            } _: { url in
                let answer = try await Client(url).call("GET", "/api/queues")
                #expect(answer == Data("{}".utf8))
            }
            #expect(polled.targets.withLock { $0.count } == 2)
        }
    }
}
