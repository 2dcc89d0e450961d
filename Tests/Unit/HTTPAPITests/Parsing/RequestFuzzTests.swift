import ApusMutator
import ApusPrimitives
import ApusWebServer
import Foundation
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Fuzzes request bodies. No body may cause a server error, and the API must agree with Foundation on what is valid
/// JSON.
@Suite struct RequestFuzzTests {
    private static let task = """
        {"task_type":"echo","payload":[1.50,"é\\n"],"priority":7,"queue":"mail","max_retries":1,"timeout":1.5,"delay":2,\
        "expires_in":60,"retry":{"backoff":"linear","base":2,"max":60},"metadata":{"k":"v"},"result_ttl":3600}
        """
    static let requests: [(method: HTTPRequest.Method, path: String, body: String)] = [
        (.post, "/api/tasks", task),
        (.post, "/api/tasks/batch", #"[\#(task),{"type":"a","data":null}]"#),
        (
            .post, "/api/workflows",
            #"{"tasks":[{"ref":"a","task_type":"t","timeout":5,"compensate":{"task_type":"t"}},{"ref":"b","task_type":"t","priority":3,"depends_on":["a"]}]}"#
        ),
        (
            .patch, "/api/queues/mail",
            #"{"paused":true,"max_length":100,"max_bytes":1000000,"max_retries":7,"retry":{"backoff":"fixed","base":2},"timeout":1,"weight":3,"rate_limit":2,"concurrency":4,"per_key":{"concurrency":3,"rate_limit":0.5}}"#
        ),
        (
            .put, "/api/schedules/nightly",
            #"{"interval":5,"jitter":2,"overlap":"replace","catch_up":"one","paused":true,"task":{"task_type":"a","timeout":7}}"#
        ),
        (.put, "/api/subscriptions/mail", #"{"topic":"orders.*","task":{"task_type":"a","priority":3}}"#),
        (
            .patch, "/api/task-types/invoice",
            #"{"endpoint":"https://example.com/t","concurrency_per_node":2,"breaker":{"failures":3,"rest":1}}"#
        ),
        (
            .put, "/api/apps/shop",
            #"{"types":{"resize":{"queue":"images","timeout":2}},"queues":{"images":{"concurrency":4}},"schedules":{"n":{"cron":"0 3 * * *","task":{"task_type":"resize"}}}}"#
        ),
    ]
    private static let words = [
        "null", "true", "[]", "{}", "\"\"", "\"", ",", ":", "[", "]", "{", "}", "\\u0000", "\\ud800", "\\", "1e18",
        "-0",
    ]

    private static func isJSON(_ bytes: [UInt8]) -> Bool {
        (try? JSONSerialization.jsonObject(with: Data(bytes), options: .fragmentsAllowed)) != nil
    }

    /// Returns true if the parsers are known to disagree: `JSONPullParser` accepts numbers of any size, requires UTF-8
    /// and rejects trailing commas.
    private static func isDocumentedDifference(_ bytes: [UInt8]) -> Bool {
        let text = String(decoding: bytes, as: UTF8.self)
        return bytes.prefix(4).contains(0) || text.contains(/,\s*[\]}]|\d[eE][-+]?\d{3}|\d{30}/)
    }

    @Test(arguments: requests.indices) func fuzzedBodyIsAcceptedOrRejectedWithClientError(index: Int) async throws {
        let (method, path, body) = Self.requests[index]
        var mutator = Mutator(texts: [body], words: Self.words)
        var statuses: Set<Int> = []
        let api = RouteHarness()
        for _ in 0..<Mutator.rounds(TestScale.isQuick ? 200 : 600) {
            await Task.yield()
            let bytes = mutator.next()
            let response = await api.send(method, path, bytes)
            let context =
                "\(response.status) for \(String(decoding: bytes, as: UTF8.self).debugDescription): \(response.text)"
            statuses.insert(response.status)
            #expect(response.status < 500, "\(context)")
            guard !Self.isDocumentedDifference(bytes) else { continue }
            #expect(Self.isJSON(response.body), "\(context)")
            // A batch that is not an array is parsed as newline-delimited JSON.
            if path.hasSuffix("/batch"), bytes.first != UInt8(ascii: "[") { continue }
            // An invalid field may be reported before a later syntax error, so only these statuses are conclusive.
            if response.status < 300 || response.status == 400 {
                #expect(Self.isJSON(bytes) == (response.status < 300), "\(context)")
            }
        }
        #expect(
            statuses.contains(400) && !statuses.isDisjoint(with: [207, 422]) && statuses.contains { $0 < 207 },
            "\(statuses)")
    }

    @Test func fuzzedOriginsRoundTrip() async {
        var mutator = Mutator(
            texts: ["https://queue.example.com/apus", "http://[::1]:8000", "HTTP://Host:80"],
            words: [":", "[", "]", "/", "@", "+", "443"])
        let accepted = await mutator.runTexts(8000) { text in
            guard let site = WebOrigin(text) else { return false }
            #expect(WebOrigin(site.description) == site, "\(text.debugDescription)")
            #expect(site.matches(hostHeader: "\(site.host):\(site.port)"), "\(text.debugDescription)")
            return true
        }
        #expect(accepted > 800)
    }
}
