import Apus
import ApusWebServer
import Foundation
import HTTPTypes
import Synchronization
import Testing

extension ProcessTests {
    @Suite struct SwiftCards {
        struct Rest: TaskParameters { static let taskType = "rest" }

        private struct Wish: Decodable, Equatable {
            var worker: String
            var max: Int
            var holding: [String]
        }

        @Test func aWorkerSaysWhoItIsAndThatItEnds() async throws {
            let polled = Mutex<[(card: String, wish: Wish)]>([])
            var handlers = Handlers()
            handlers.add(Rest.self) { _, _ in }
            try await withNode { request in
                let field = HTTPField.Name("Apus-Worker").flatMap { request.headers[$0] }
                // Dropped: the test sees that it is not there.
                if let wish = try? JSONDecoder().decode(Wish.self, from: Data(request.body)) {
                    polled.withLock { $0.append((field ?? "", wish)) }
                }
                return Response(status: .ok, body: Array(#"{"leases": [], "stop": []}"#.utf8))
            } _: { url in
                var worker = Worker(url, handlers: handlers, slots: 8)
                worker.name = "images"
                worker.app = #"größe "41""#
                let running = Task { [worker] in try await worker.run() }
                while polled.withLock({ $0.isEmpty }) { await Task.yield() }
                running.cancel()
                try await running.value
            }
            let (first, last) = try polled.withLock { (try #require($0.first), try #require($0.last)) }
            #expect(first.wish.max == 8 && first.wish.worker.wholeMatch(of: /images-[0-9a-f]{1,8}/) != nil)
            #expect(last.wish == Wish(worker: first.wish.worker, max: 0, holding: []))
            let process = ProcessInfo.processInfo.processIdentifier
            #expect(first.card.contains(#"app=%"gr%c3%b6%c3%9fe %2241%22", library="swift \#(Library.version)""#))
            #expect(first.card.contains("pid=\(process), slots=8, stuck=0") && first.card.hasPrefix("host=\""))
        }
    }
}
