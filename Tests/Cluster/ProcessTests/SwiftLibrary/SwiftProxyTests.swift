import Apus
import ApusMutator
import ApusWebServer
import Foundation
import Synchronization
import Testing

extension ProcessTests {
    @Suite(.secondTier) struct SwiftProxies {
        private final class RequestLog: Sendable { let targets = Mutex<[String]>([]) }

        /// A reverse proxy may serve the API under a path prefix.
        @Test(arguments: ["", "/", "/apus", "/apus/"]) func baseURLPathIsPrefixedToRequests(path: String)
            async throws
        {
            let requests = RequestLog()
            try await withFakeNode { request in
                requests.targets.withLock { $0.append(request.head.target) }
                return Response(status: .ok, body: Array("{}".utf8))
            } _: { url in
                _ = try await Client(url + path).call("GET", "/api/queues")
            }
            let prefix = path.contains("apus") ? "/apus" : ""
            #expect(requests.targets.withLock { $0 } == [prefix + "/api/queues"])
        }

        /// A proxy returns its own error page while the node behind it restarts.
        @Test func requestIsRetriedAfterProxyErrorPage() async throws {
            let requests = RequestLog()
            try await withFakeNode { request in
                let isFirst = requests.targets.withLock { targets in
                    targets.append(request.head.target)
                    return targets.count == 1
                }
                return isFirst
                    ? Response(status: .notFound, body: Array("<html>no such site</html>".utf8))
                    : Response(status: .ok, body: Array("{}".utf8))
            } _: { url in
                let response = try await Client(url).call("GET", "/api/queues")
                #expect(response == Data("{}".utf8))
            }
            #expect(requests.targets.withLock { $0.count } == 2)
        }
    }
}
