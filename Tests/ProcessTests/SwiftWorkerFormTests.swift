import Apus
import ApusPrimitives
import Foundation
import Synchronization
import Testing

extension ProcessTests {
    /// What the library for Swift writes and reads, which programs of other versions and languages read and write.
    @Suite struct SwiftForms {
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

        /// Keeps what it is asked.
        private final class Recorder: ClusterTransport {
            let polled = Mutex<[(body: String, headers: [String: String])]>([])

            func sendOnce(
                _ method: String, _ path: String, _ body: Data?, headers: [String: String], within limit: Duration
            ) async throws -> Data {
                polled.withLock { $0.append((String(decoding: body ?? Data(), as: UTF8.self), headers)) }
                return Data(#"{"id": "1"}"#.utf8)
            }

            func sendWithRetry(
                _ method: String, _ path: String, _ body: Data?, headers: [String: String], within limit: Duration,
                wait: Duration
            ) async throws -> Data {
                try await sendOnce(method, path, body, headers: headers, within: limit)
            }
        }

        private static let moment = Date(timeIntervalSinceReferenceDate: 819_707_297.123456)

        @Test(arguments: [
            ("2026-12-23T08:28:17.123456Z", 819_707_297.123456),
            ("2026-12-23T08:28:17.123456+00:00", 819_707_297.123456),
            ("2026-12-23T09:28:17.5+01:00", 819_707_297.5), ("2026-12-23 08:28:17z", 819_707_297),
            ("1969-12-31T23:59:59.25Z", -978_307_200.75),
        ]) func timesOfOthersAreRead(text: String, seconds: Double) throws {
            let date = try #require(Date(rfc3339: text))
            #expect(abs(date.timeIntervalSinceReferenceDate - seconds) < 1e-6)
            #expect(Date(rfc3339: date.rfc3339).map { abs($0.timeIntervalSince(date)) < 1e-6 } == true)
        }

        @Test(arguments: [
            "", "2026-12-23", "2026-12-23T08:28:17", "2026-02-30T08:28:17Z", "2026-12-23T25:28:17Z",
            "2026-12-23T08:28:17Z and more", "819707297",
        ]) func whatIsNoTimeIsRefused(text: String) { #expect(Date(rfc3339: text) == nil) }

        /// A worker of an earlier version reads numbers only.
        @Test func aDateIsWrittenAsItsReadersKnowIt() async throws {
            let recorder = Recorder()
            let client = Client(cluster: recorder)
            try await client.submit(Photo(takenAt: Self.moment))
            try await client.submit(TextPhoto(takenAt: Self.moment))
            let polled = recorder.polled.withLock { $0 }
            #expect(polled[0].body.contains(#""payload":{"name":"a\/b","takenAt":819707297.123456}"#))
            #expect(polled[1].body.contains(#""payload":{"takenAt":"2026-12-23T08:28:17.123456Z"}"#))
            #expect(polled[0].headers["Apus-Declared"] == #""photo""#)
            #expect(polled[1].headers["Apus-Declared"] == #"%"gr%c3%b6%c3%9fe %223%22""#)
        }

        /// Who sends a date as text reads one; who sends a number may be a program of an earlier version.
        @Test(arguments: [
            ("photo", #""2026-12-23T08:28:17.5Z""#, #"{"seenAt":"2026-12-23T08:28:17.5"#),
            ("photo", "819707297.5", #"{"seenAt":819707297.5}"#),
            (TextPhoto.taskType, "819707297.5", #""2026-12-23T08:28:17.5"#),
        ]) func aResultHasDatesAsItsTaskHadThem(type: String, date: String, result: String) async throws {
            var handlers = Handlers()
            handlers.add(Photo.self) { task, _ in Photo.Output(seenAt: task.takenAt) }
            handlers.add(TextPhoto.self) { task, _ in task.takenAt }
            let ends = try await handlers.runLeasedTasks(
                lease(type, #"{"name":"","takenAt":\#(date)}"#), at: Recorder(), .init(label: "test"))
            #expect(ends.map { String(decoding: $0, as: UTF8.self) }.first?.contains(#""result":\#(result)"#) == true)
        }

        @Test func whatIsWrongWithAPayloadIsNamed() async throws {
            var handlers = Handlers()
            handlers.add(Photo.self) { task, _ in Photo.Output(seenAt: task.takenAt) }
            for (payload, problem) in [
                (#"{"name":"","takenAt":"today"}"#, #"payload.takenAt: must be a date and time"#),
                (#"{"name":""}"#, "payload.takenAt: is missing"),
            ] {
                let ends = try await handlers.runLeasedTasks(
                    lease("photo", payload), at: Recorder(), .init(label: "test"))
                let text = String(decoding: try #require(ends.first), as: UTF8.self)
                #expect(
                    text.contains(problem) && text.contains(#""retryable":true"#) && text.contains("invalid_payload"))
            }
        }

        private func lease(_ type: String, _ payload: String) throws -> Data {
            let name = String(decoding: try JSONEncoder().encode(type), as: UTF8.self)
            return Data(
                """
                {"leases": [{"lease": "1", "task": {"id": "1", "task_type": \(name), "queue": "default", "attempt": 1, "token": "1",
                  "timeout": 60, "metadata": {}, "parents": [], "payload": \(payload)}}], "stop": []}
                """.utf8)
        }

        /// Dictionaries differ in their order from process to process, and so would the same request under the same key.
        @Test func membersAreInTheOrderOfTheirNames() async throws {
            struct Wide: TaskParameters {
                static let taskType = "wide"
                var all = Dictionary(uniqueKeysWithValues: (10..<60).map { ("key-\($0)", $0) })
            }
            let recorder = Recorder()
            let options = TaskOptions(
                retry: .linear(base: 1, max: 9, jitter: 0), metadata: ["b": "1", "a": "2", "c": "3"])
            try await Client(cluster: recorder).submit(Wide(), options: options)
            let body = try #require(recorder.polled.withLock { $0.first?.body })
            #expect(body.contains("{" + (10..<60).map { "\"key-\($0)\":\($0)" }.joined(separator: ",") + "}"))
            #expect(body.contains(#"{"a":"2","b":"1","c":"3"}"#))
            #expect(body.contains(#"{"backoff":"linear","base":1,"jitter":0,"max":9}"#))
        }

        @Test func theLibraryHasTheVersionOfTheNodes() { #expect(Library.version == Release.version) }
    }
}
