import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger
import Foundation
import HTTPTypes
import Logging
import Synchronization
import Testing

@testable import ApusTraces
@testable import ApusWebClient

/// What is sent, when, and how often.
@Suite struct TraceExporterTests {
    /// A receiver that answers as it is told, and then well.
    private final class Receiver: Sendable {
        let state: Mutex<(questions: [OutboundRequest], answers: [Result<OutboundResponse, TransferError>])>

        /// The exporter's pauses between attempts.
        let delays = Mutex<[Duration]>([])

        init(_ answers: [Result<OutboundResponse, TransferError>] = []) { state = Mutex(([], answers)) }

        func ask(_ question: OutboundRequest) throws(TransferError) -> OutboundResponse {
            let answer = state.withLock { state in
                state.questions.append(question)
                return state.answers.isEmpty ? .success(responded(200)) : state.answers.removeFirst()
            }
            return try answer.get()
        }

        var questions: [OutboundRequest] { state.withLock { $0.questions } }

        /// Of each request. Thousands take long to decode.
        var spanCounts: [Int] {
            questions.map { question in
                String(decoding: question.body ?? [], as: UTF8.self).components(separatedBy: #""traceId":"#).count - 1
            }
        }

        func spans() throws -> [[JSONValue]] {
            try questions.map { question in
                let body = try JSONDecoder().decode(JSONValue.self, from: Data(question.body ?? []))
                guard case .array(let resources) = body["resourceSpans"],
                    case .array(let scopes) = resources.first?["scopeSpans"],
                    case .array(let spans) = scopes.first?["spans"]
                else { return [] }
                return spans
            }
        }
    }

    private static func exporter(_ receiver: Receiver, _ log: Log = Log(), environment: [String: String] = [:]) throws
        -> TraceExporter
    {
        var warnings: [String] = []
        let said = TraceSettings(
            [
                "OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:4318", "OTEL_SERVICE_NAME": "shop",
                "OTEL_EXPORTER_OTLP_HEADERS": "x-key=a%20b",
            ].merging(environment) { $1 }, warnings: &warnings)
        #expect(warnings == [])
        let settings = try #require(said)
        let logger = Logger(label: "test") { _ in log }
        return TraceExporter(settings, node: TaskSpansTests.name("node-1"), logger: logger) {
            question throws(TransferError) in
            try receiver.ask(question)
        } sleep: { delay in
            receiver.delays.withLock { $0.append(delay) }
        }
    }

    private static let now = Timestamp(milliseconds: 1_800_000_001_000)

    private static func send(_ tasks: [TaskRecord], to receiver: Receiver, at time: Timestamp = now, _ log: Log = Log())
        async throws
    {
        let exporter = try exporter(receiver, log)
        for task in tasks { exporter.enqueue(task, at: time) }
        exporter.start()
        await exporter.finish(within: .seconds(20))
    }

    @Test func aRequestIsAsTheProtocolWants() async throws {
        let receiver = Receiver()
        try await Self.send([TaskSpansTests.task()], to: receiver)
        let question = try #require(receiver.questions.first)
        #expect(question.url == "http://127.0.0.1:4318/v1/traces")
        #expect(question.method == .post)
        #expect(question.headers[.contentType] == "application/json")
        #expect(HTTPField.Name("x-key").flatMap { question.headers[$0] } == "a b")
        let body = String(decoding: question.body ?? [], as: UTF8.self)
        #expect(
            body.hasPrefix(
                #"{"resourceSpans":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"shop"}},"#
                    + #"{"key":"service.instance.id","value":{"stringValue":"node-1"}}]},"scopeSpans":[{"scope":{"name":"apus"},"#
                    + #""spans":[{"traceId":"4bf92f3577b34da6a3ce929d0e0e4736","spanId":""#))
        let spans = try #require(try receiver.spans().first)
        #expect(spans.count == 5)
        #expect(spans[0]["parentSpanId"] == "00f067aa0ba902b7")
        #expect(spans[0]["kind"] == 4)
        #expect(spans[0]["startTimeUnixNano"] == "1800000000000000000")
        #expect(spans[0]["status"] == nil)
        #expect(spans[2]["status"]?["code"] == 2)
        #expect(body.contains(#"{"key":"apus.attempt","value":{"intValue":"1"}}"#))
    }

    @Test func manyGoInSeveralRequests() async throws {
        let receiver = Receiver()
        try await Self.send((1...400).map { TaskSpansTests.task($0) }, to: receiver)
        let counts = receiver.spanCounts
        #expect(counts.reduce(0, +) == 2000)
        #expect(counts.allSatisfy { (1...512).contains($0) })
    }

    @Test(arguments: [
        [Result<OutboundResponse, TransferError>.success(responded(503, retryAfter: "0"))],
        [.success(responded(429, retryAfter: "0"))],
        [.failure(.timedOut(sent: true))],
        [.success(responded(502, retryAfter: "0")), .success(responded(504, retryAfter: "0"))],
    ])
    func whatMayHelpIsRepeatedAsItWas(answers: [Result<OutboundResponse, TransferError>]) async throws {
        let receiver = Receiver(answers)
        try await Self.send([TaskSpansTests.task()], to: receiver)
        let bodies = receiver.questions.map(\.body)
        #expect(bodies.count == answers.count + 1)
        #expect(Set(bodies).count == 1)
    }

    @Test func retryAfterOnlyLengthensTheBackoff() async throws {
        let inAMinute = (RetryAfter.now + .seconds(60)).httpDate
        let headers = ["0", "0", "10", "soon", "100000", inAMinute]
        let receiver = Receiver(headers.map { .success(responded(503, retryAfter: $0)) })
        try await Self.send([TaskSpansTests.task()], to: receiver)
        let seconds = receiver.delays.withLock { $0.map(\.components.seconds) }
        #expect(seconds.dropLast() == [1, 2, 10, 8, 300])
        #expect((40...60).contains(try #require(seconds.last)))
    }

    @Test(arguments: [("shop", "shop"), ("", "billing")])
    func resourceAttributesAreSent(serviceVariable: String, service: String) async throws {
        let receiver = Receiver()
        let exporter = try Self.exporter(
            receiver,
            environment: [
                "OTEL_SERVICE_NAME": serviceVariable,
                "OTEL_RESOURCE_ATTRIBUTES": "service.name=billing, team = a%2Cb",
            ])
        exporter.enqueue(TaskSpansTests.task(), at: Self.now)
        exporter.start()
        await exporter.finish(within: .seconds(20))
        let attributes = [("service.name", service), ("service.instance.id", "node-1"), ("team", "a,b")]
            .map { #"{"key":"\#($0)","value":{"stringValue":"\#($1)"}}"# }.joined(separator: ",")
        let body = String(decoding: receiver.questions.first?.body ?? [], as: UTF8.self)
        #expect(body.contains("[\(attributes)]"))
    }

    @Test(arguments: [
        responded(400), responded(401), responded(500),
        responded(200, #"{"partialSuccess":{"rejectedSpans":"2","errorMessage":"too old"}}"#),
    ])
    func whatWasRefusedOrTakenInPartIsNotRepeated(answer: OutboundResponse) async throws {
        let receiver = Receiver([.success(answer)])
        try await Self.send([TaskSpansTests.task()], to: receiver)
        #expect(receiver.questions.count == 1)
    }

    @Test func anEndIsToldOnceAndNotLongAfter() async throws {
        let receiver = Receiver()
        try await Self.send([TaskSpansTests.task(), TaskSpansTests.task()], to: receiver)
        #expect(try receiver.spans().map(\.count) == [5])
        let late = Receiver()
        try await Self.send(
            [TaskSpansTests.task()], to: late, at: Timestamp(milliseconds: Self.now.milliseconds + 60_000))
        #expect(late.questions.isEmpty)
    }

    /// A receiver that is away takes no memory from the node.
    @Test func whatThereIsNoRoomForIsDropped() async throws {
        let receiver = Receiver()
        try await Self.send((1...4000).map { TaskSpansTests.task($0) }, to: receiver)
        let count = receiver.spanCounts.reduce(0, +)
        #expect(count == 8190)
    }

    /// One that refuses everything must not fill the log.
    @Test func whatIsLostIsToldOnceAMinuteAndAtTheEnd() async throws {
        let receiver = Receiver(Array(repeating: .success(responded(400)), count: 100))
        let log = Log()
        try await Self.send((1...4000).map { TaskSpansTests.task($0) }, to: receiver, log)
        #expect(receiver.questions.count > 10)
        #expect(log.lines.withLock { $0.map(\.message) } == ["dropped traces", "dropped traces"])
        #expect(log.lines.withLock { $0.reduce(0) { $0 + $1.tasks } } == 4000)
    }

    // MARK: Settings

    @Test func withoutAnEndpointThereIsNothing() {
        var warnings: [String] = []
        for environment in [["OTEL_SERVICE_NAME": "shop"], ["OTEL_EXPORTER_OTLP_ENDPOINT": ""]] {
            let settings = TraceSettings(environment, warnings: &warnings)
            #expect(settings == nil)
        }
        #expect(warnings == [])
    }

    @Test func theUsualNamesAreKnown() {
        var warnings: [String] = []
        let plain = TraceSettings(["OTEL_EXPORTER_OTLP_ENDPOINT": "http://h:4318/"], warnings: &warnings)
        #expect(plain?.url == "http://h:4318/v1/traces")
        #expect(plain?.service == "apus")
        #expect(plain?.sampler == TraceSampler())
        let own = TraceSettings(
            [
                "OTEL_EXPORTER_OTLP_ENDPOINT": "http://h", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "http://h/own",
                "OTEL_TRACES_SAMPLER_ARG": "0.25",
            ], warnings: &warnings)
        #expect(own?.url == "http://h/own")
        #expect(own?.sampler == TraceSampler(ratio: 0.25))
        #expect(warnings == [])
    }

    /// Blanks belong to a value; those around it do not.
    @Test(arguments: [
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-other=1, Authorization = Basic dXNlcjpwYXNz ", "Basic dXNlcjpwYXNz"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20a%2Cb==", "Bearer a,b=="),
        ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "authorization=Api-Key  two words", "Api-Key  two words"),
    ])
    func aHeaderArrivesAsItWasMeant(name: String, list: String, value: String) {
        var warnings: [String] = []
        let settings = TraceSettings(["OTEL_EXPORTER_OTLP_ENDPOINT": "http://h", name: list], warnings: &warnings)
        #expect(settings?.headers[.authorization] == value)
        #expect(warnings == [])
    }

    /// What is sent of tasks without a trace, of those in one that is kept, and of those in one that is not.
    @Test(
        arguments: [
            ("always_on", "0", [true, true, true]), ("always_off", "1", nil),
            ("traceidratio", "1", [true, true, true]),
            ("traceidratio", "0", nil), ("parentbased_always_on", "0", [true, true, false]),
            ("parentbased_always_off", "1", [false, true, false]),
            ("parentbased_traceidratio", "0", [false, true, false]),
        ] as [(String, String, [Bool]?)])
    func theSamplerIsObeyed(name: String, argument: String, sent: [Bool]?) {
        var warnings: [String] = []
        let settings = TraceSettings(
            [
                "OTEL_EXPORTER_OTLP_ENDPOINT": "http://h", "OTEL_TRACES_SAMPLER": name,
                "OTEL_TRACES_SAMPLER_ARG": argument,
            ], warnings: &warnings)
        let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-0"
        let tasks = [nil, trace + "1", trace + "0"].map { TaskSpansTests.task(context: $0) }
        #expect(settings.map { settings in tasks.map { TaskSpans.isSampled($0, settings.sampler) } } == sent)
        #expect(warnings == [])
    }

    @Test(arguments: [("OTEL_SDK_DISABLED", "true"), ("OTEL_TRACES_EXPORTER", "none")])
    func whoWantsNoTracesGetsNone(name: String, value: String) {
        var warnings: [String] = []
        #expect(TraceSettings(["OTEL_EXPORTER_OTLP_ENDPOINT": "http://h", name: value], warnings: &warnings) == nil)
        #expect(warnings == [])
    }

    @Test(arguments: [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "localhost:4318", false), ("OTEL_TRACES_SAMPLER_ARG", "2", true),
        ("OTEL_TRACES_SAMPLER_ARG", "some", true), ("OTEL_EXPORTER_OTLP_HEADERS", "x", true),
        ("OTEL_TRACES_SAMPLER", "always", true), ("OTEL_RESOURCE_ATTRIBUTES", "team", true),
    ])
    func whatIsWrongIsSaidAndLeftOut(name: String, value: String, isOn: Bool) throws {
        var warnings: [String] = []
        let environment = ["OTEL_EXPORTER_OTLP_ENDPOINT": "http://h"].merging([name: value]) { $1 }
        let settings = TraceSettings(environment, warnings: &warnings)
        #expect((settings != nil) == isOn)
        #expect(warnings.count == 1)
        #expect(warnings.first?.hasPrefix(name) == true, "\(warnings)")
    }
}

/// Keeps what is logged.
private final class Log: LogHandler {
    let lines = Mutex<[(message: String, tasks: Int)]>([])

    var logLevel: Logger.Level {
        get { .info }
        set {}
    }
    var metadata: Logger.Metadata {
        get { [:] }
        set {}
    }

    subscript(metadataKey _: String) -> Logger.Metadata.Value? {
        get { nil }
        set {}
    }

    func log(event: LogEvent) {
        let tasks = event.metadata?["tasks"].flatMap { Int("\($0)") } ?? 0
        lines.withLock { $0.append(("\(event.message)", tasks)) }
    }
}

private func responded(_ status: Int, retryAfter: String? = nil, _ body: String = "{}") -> OutboundResponse {
    var answer = OutboundResponse()
    answer.status = status
    answer.headers[.retryAfter] = retryAfter
    answer.body = Array(body.utf8)
    return answer
}
