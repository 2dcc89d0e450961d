import ApusPrimitives
import Logging
import Synchronization
import Testing

@testable import ApusNodeCore

@Suite struct IgnoredErrorsTests {
    @Test func everyErrorIsCountedButLoggedAtMostOncePerMinute() {
        let log = RecordingLogHandler()
        let errors = IgnoredErrors(logger: Logger(label: "test") { _ in log })
        func recordError(_ reason: String, _ seconds: Int64, _ source: IgnoredErrors.Source = .resultFile) {
            errors.recordError(
                reason, at: source, effect: "it stays", raisesWarning: source == .resultFile,
                now: .zero + .seconds(seconds))
        }
        recordError("error 0", 0)
        #expect(errors.warnings(at: .zero + .seconds(1)) == [], "the error may have cleared")
        for second in 1..<60 { recordError("error \(second)", Int64(second)) }
        recordError("another place", 1, .registry)
        #expect(log.lines.withLock { $0 } == ["error 0, 0 unlogged", "another place, 0 unlogged"])
        #expect(errors.counts.filter { $0.1 > 0 }.map(\.0) == ["registry", "result_file"])
        #expect(errors.counts.first { $0.0 == "result_file" }?.1 == 60)
        #expect(errors.warnings(at: .zero + .seconds(60)) == ["error 59; it stays"])
        recordError("error 60", 60)
        #expect(log.lines.withLock { $0.last } == "error 60, 59 unlogged")
        #expect(errors.warnings(at: .zero + .seconds(120)) == [])
    }
}

private final class RecordingLogHandler: LogHandler {
    let lines = Mutex<[String]>([])

    var logLevel: Logger.Level {
        get { .trace }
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
        #expect(event.level == .warning)
        let fields = event.metadata ?? [:]
        lines.withLock { $0.append("\(fields["reason"] ?? ""), \(fields["unlogged"] ?? "") unlogged") }
    }
}
