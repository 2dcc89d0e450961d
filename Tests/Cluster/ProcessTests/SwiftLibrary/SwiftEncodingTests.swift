import Apus
import ApusMutator
import ApusPrimitives
import Foundation
import Synchronization
import Testing

extension ProcessTests {
    /// The JSON encoding of the Swift library, which must interoperate with other versions and languages.
    @Suite(.secondTier) struct SwiftEncoding {
        struct Photo: TaskParameters {
            static let taskType = "photo"
            struct Output: Codable, Equatable { var seenAt: Date }
            var takenAt: Date
            var name = "a/b"
        }

        struct TextPhoto: TaskParameters {
            static let taskType = "größe \"3\""
            static let hasTextDates = true
            typealias Output = Date
            var takenAt: Date
        }

        /// Records the body and headers of each request.
        private final class RecordingTransport: ClusterTransport {
            let requests = Mutex<[(body: String, headers: [String: String])]>([])

            func send(_ request: ClusterRequest, within timeout: Duration) async throws -> Data {
                requests.withLock {
                    $0.append((String(decoding: request.body ?? Data(), as: UTF8.self), request.headers))
                }
                return Data(#"{"id": "1"}"#.utf8)
            }
        }

        private static let sampleDate = Date(timeIntervalSinceReferenceDate: 819_707_297.123456)

        @Test(arguments: [
            ("2026-12-23T08:28:17.123456Z", 819_707_297.123456),
            ("2026-12-23T08:28:17.123456+00:00", 819_707_297.123456),
            ("2026-12-23T09:28:17.5+01:00", 819_707_297.5), ("2026-12-23 08:28:17z", 819_707_297),
            ("1969-12-31T23:59:59.25Z", -978_307_200.75),
        ]) func rfc3339VariantsAreParsed(text: String, seconds: Double) throws {
            let date = try #require(Date(rfc3339: text))
            #expect(abs(date.timeIntervalSinceReferenceDate - seconds) < 1e-6)
            #expect(Date(rfc3339: date.rfc3339).map { abs($0.timeIntervalSince(date)) < 1e-6 } == true)
        }

        @Test(arguments: [
            "", "2026-12-23", "2026-12-23T08:28:17", "2026-02-30T08:28:17Z", "2026-12-23T25:28:17Z",
            "2026-12-23T08:28:17Z and more", "819707297",
        ]) func invalidTimestampIsRejected(text: String) { #expect(Date(rfc3339: text) == nil) }

        /// Workers of earlier versions can decode only numeric dates.
        @Test func datesAreEncodedAsNumbersUnlessTypeOptsIntoText() async throws {
            let recorder = RecordingTransport()
            let client = Client(cluster: recorder)
            try await client.submit(Photo(takenAt: Self.sampleDate))
            try await client.submit(TextPhoto(takenAt: Self.sampleDate))
            let requests = recorder.requests.withLock { $0 }
            #expect(requests[0].body.contains(#""payload":{"name":"a\/b","takenAt":819707297.123456}"#))
            #expect(requests[1].body.contains(#""payload":{"takenAt":"2026-12-23T08:28:17.123456Z"}"#))
            #expect(requests[0].headers["Apus-Declared"] == #""photo""#)
            #expect(requests[1].headers["Apus-Declared"] == #"%"gr%c3%b6%c3%9fe %223%22""#)
        }

        /// A client that sends a date as text can read text. A client that sends a number may be an earlier version
        /// that cannot.
        @Test(arguments: [
            ("photo", #""2026-12-23T08:28:17.5Z""#, #"{"seenAt":"2026-12-23T08:28:17.5"#),
            ("photo", "819707297.5", #"{"seenAt":819707297.5}"#),
            (TextPhoto.taskType, "819707297.5", #""2026-12-23T08:28:17.5"#),
        ]) func resultUsesSameDateFormatAsPayload(type: String, date: String, result: String) async throws {
            var handlers = Handlers()
            handlers.add(Photo.self) { task, _ in Photo.Output(seenAt: task.takenAt) }
            handlers.add(TextPhoto.self) { task, _ in task.takenAt }
            let completions = try await AttemptRunner(
                handlers: handlers, client: Client(cluster: RecordingTransport()), logger: .init(label: "test")
            ).runTasks(in: leaseResponse(type, #"{"name":"","takenAt":\#(date)}"#))
            #expect(
                completions.map { String(decoding: $0, as: UTF8.self) }.first?.contains(#""result":\#(result)"#) == true
            )
        }

        @Test func payloadDecodingErrorNamesTheField() async throws {
            var handlers = Handlers()
            handlers.add(Photo.self) { task, _ in Photo.Output(seenAt: task.takenAt) }
            for (payload, problem) in [
                (#"{"name":"","takenAt":"today"}"#, #"payload.takenAt: must be a date and time"#),
                (#"{"name":""}"#, "payload.takenAt: is missing"),
            ] {
                let completions = try await AttemptRunner(
                    handlers: handlers, client: Client(cluster: RecordingTransport()), logger: .init(label: "test")
                ).runTasks(in: leaseResponse("photo", payload))
                let text = String(decoding: try #require(completions.first), as: UTF8.self)
                #expect(
                    text.contains(problem) && text.contains(#""retryable":true"#) && text.contains("invalid_payload"))
            }
        }

        private func leaseResponse(_ type: String, _ payload: String) throws -> Data {
            let name = String(decoding: try JSONEncoder().encode(type), as: UTF8.self)
            return Data(
                """
                {"leases": [{"lease": "1", "task": {"id": "1", "task_type": \(name), "queue": "default", "attempt": 1, "token": "1",
                  "timeout": 60, "metadata": {}, "parents": [], "payload": \(payload)}}], "stop": []}
                """.utf8)
        }

        /// Dictionary order varies between processes. Without sorting, the same request would have different bodies
        /// under one idempotency key.
        @Test func jsonKeysAreSorted() async throws {
            struct Wide: TaskParameters {
                static let taskType = "wide"
                var all = Dictionary(uniqueKeysWithValues: (10..<60).map { ("key-\($0)", $0) })
            }
            let recorder = RecordingTransport()
            let options = TaskOptions(
                retry: .linear(base: 1, max: 9, jitter: 0), metadata: ["b": "1", "a": "2", "c": "3"])
            try await Client(cluster: recorder).submit(Wide(), options: options)
            let body = try #require(recorder.requests.withLock { $0.first?.body })
            #expect(body.contains("{" + (10..<60).map { "\"key-\($0)\":\($0)" }.joined(separator: ",") + "}"))
            #expect(body.contains(#"{"a":"2","b":"1","c":"3"}"#))
            #expect(body.contains(#"{"backoff":"linear","base":1,"jitter":0,"max":9}"#))
        }

        @Test func libraryVersionMatchesNodeVersion() { #expect(Library.version == Release.version) }
    }
}
