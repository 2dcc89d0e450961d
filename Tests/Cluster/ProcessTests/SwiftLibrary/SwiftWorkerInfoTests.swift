import Apus
import ApusMutator
import ApusWebServer
import Foundation
import HTTPTypes
import Synchronization
import Testing

extension ProcessTests {
    @Suite(.secondTier) struct SwiftWorkerInfo {
        struct Idle: TaskParameters { static let taskType = "rest" }

        private struct LeaseRequestBody: Decodable, Equatable {
            var worker: String
            var max: Int
            var holding: [String]
        }

        @Test func workerSendsItsMetadataAndAnnouncesShutdown() async throws {
            let requests = Mutex<[(card: String, request: LeaseRequestBody)]>([])
            var handlers = Handlers()
            handlers.add(Idle.self) { _, _ in }
            try await withFakeNode { request in
                let field = HTTPField.Name("Apus-Worker").flatMap { request.headers[$0] }
                // Dropped: an undecodable request is not recorded, which fails the test.
                if let leaseRequest = try? JSONDecoder().decode(LeaseRequestBody.self, from: Data(request.body)) {
                    requests.withLock { $0.append((field ?? "", leaseRequest)) }
                }
                return Response(status: .ok, body: Array(#"{"leases": [], "stop": []}"#.utf8))
            } _: { url in
                var worker = Worker(url, handlers: handlers, slots: 8)
                worker.name = "images"
                worker.app = #"größe "41""#
                let running = Task { [worker] in try await worker.run() }
                while requests.withLock({ $0.isEmpty }) { await Task.yield() }
                running.cancel()
                try await running.value
            }
            let (first, last) = try requests.withLock { (try #require($0.first), try #require($0.last)) }
            #expect(first.request.max == 8 && first.request.worker.wholeMatch(of: /images-[0-9a-f]{1,8}/) != nil)
            #expect(last.request == LeaseRequestBody(worker: first.request.worker, max: 0, holding: []))
            let process = ProcessInfo.processInfo.processIdentifier
            #expect(first.card.contains(#"app=%"gr%c3%b6%c3%9fe %2241%22", library="swift \#(Library.version)""#))
            #expect(first.card.contains("pid=\(process), slots=8, stuck=0") && first.card.hasPrefix("host=\""))
        }
    }
}
