import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusTraces

/// Tests the conversion of a task's ledger record into trace spans.
@Suite struct TaskSpansTests {
    static let trace = "4bf92f3577b34da6a3ce929d0e0e4736"
    private static let owner = name("node-1")

    static func name(_ text: String) -> NodeName {
        guard let name = NodeName(text) else { preconditionFailure("invalid name: \(text)") }
        return name
    }

    private static func at(_ milliseconds: Int64) -> Timestamp {
        Timestamp(milliseconds: 1_800_000_000_000 + milliseconds)
    }
    private static func token(_ attempt: UInt32, run: UInt32 = 1) -> FencingToken {
        FencingToken(run: run, term: Term(1), attempt: attempt)
    }

    /// Returns a task that was accepted at 0 ms and completed at 900 ms by its second attempt.
    static func task(
        _ number: UInt64 = 1, context: String? = "00-\(trace)-00f067aa0ba902b7-01", status: TaskStatus = .completed
    ) -> TaskRecord {
        var spec = TaskSpec(type: "echo", queue: "mail")
        if let context { spec.metadata = [.init(key: "traceparent", value: context)] }
        let id = TaskID(high: 1_800_000_000_000 << 16 | 0x7000, low: 1 << 63 | number)
        var record = TaskRecord(id: id, spec: spec, status: status, enqueuedAt: .zero)
        record.history = TaskHistory(entries: [
            .init(
                kind: .interrupted(isBlamed: true), at: at(500), run: 1, token: token(1), node: name("node-2"),
                leasedAt: at(100), startedAt: at(110))
        ])
        record.finalToken = token(2)
        record.worker = name("node-3")
        record.leasedAt = at(600)
        record.startedAt = at(610)
        record.finishedAt = at(900)
        return record
    }

    private static func spans(of record: TaskRecord, ratio: Double = 1) -> [Span] {
        TaskSpans.spans(of: record, owner: owner, sampler: TraceSampler(ratio: ratio))
    }

    private static func summaries(_ spans: [Span]) -> [String] {
        spans.map { span in
            let node = span.attributes.first { $0.name == "apus.node" }.map { "\($0.value)" } ?? ""
            let times = [span.start, span.end].map { String($0.milliseconds - at(0).milliseconds) }
            return "\(span.name) \(times.joined(separator: "-")) \(node)" + (span.errorMessage.map { " \($0)" } ?? "")
        }
    }

    @Test func interruptedAttemptHasItsOwnSpan() throws {
        let spans = Self.spans(of: Self.task())
        #expect(
            Self.summaries(spans) == [
                "submit echo 0-0 ", "wait echo 0-110 ",
                "process echo 110-500 text(\"node-2\") node-2 failed or released the task", "wait echo 500-610 ",
                "process echo 610-900 text(\"node-3\")",
            ])
        #expect(Set(spans.map(\.id)).count == spans.count)
        #expect(spans.allSatisfy { $0.trace == TraceID(high: 0x4bf9_2f35_77b3_4da6, low: 0xa3ce_929d_0e0e_4736) })
        let first = try #require(spans.first)
        #expect(first.parent == 0x00f0_67aa_0ba9_02b7)
        #expect(spans.dropFirst().allSatisfy { $0.parent == first.id })
        #expect(spans.map(\.kind) == [.producer, .internalOperation, .consumer, .internalOperation, .consumer])
    }

    @Test func spanIDsAreDeterministic() {
        let first = Self.spans(of: Self.task())
        let other = TaskSpans.spans(of: Self.task().summaryWithHistory, owner: Self.name("node-2"))
        #expect(first.map(\.id) == other.map(\.id))
        let another = Self.spans(of: Self.task(2))
        #expect(Set(first.map(\.id)).isDisjoint(with: another.map(\.id)))
    }

    /// The spans of the previous run were already exported when that run finished.
    @Test func newRunHasItsOwnSpans() {
        var record = Self.task()
        let before = Self.spans(of: record)
        record.run = 2
        record.history = TaskHistory(
            entries: record.history.entries + [
                .init(
                    kind: .ended(.failed, nil), at: Self.at(900), run: 1, token: Self.token(2),
                    node: Self.name("node-3"),
                    leasedAt: Self.at(600), startedAt: Self.at(610)), .init(kind: .retried, at: Self.at(2000), run: 2),
            ])
        record.finalToken = Self.token(1, run: 2)
        record.leasedAt = Self.at(2100)
        record.startedAt = Self.at(2100)
        record.finishedAt = Self.at(2500)
        let spans = Self.spans(of: record)
        #expect(Self.summaries(spans) == ["wait echo 2000-2100 ", "process echo 2100-2500 text(\"node-3\")"])
        #expect(Set(spans.map(\.id)).isDisjoint(with: before.map(\.id)))
        #expect(spans.allSatisfy { $0.parent == before.first?.id })
    }

    @Test func taskThatNeverStartedHasNoProcessSpan() {
        var record = Self.task(status: .expired)
        record.history = TaskHistory(entries: [
            // A draining node released the lease before the attempt started.
            .init(
                kind: .interrupted(isBlamed: false), at: Self.at(200), run: 1, token: Self.token(1),
                node: Self.name("node-2"), leasedAt: Self.at(100))
        ])
        record.finalToken = nil
        #expect(Self.summaries(Self.spans(of: record)) == ["submit echo 0-0 ", "wait echo 0-900  expired"])
    }

    /// The attempt was presumed lost, but its result still arrived. It must produce one span, not two with the same ID.
    @Test func interruptedAttemptThatCompletesHasOneSpan() {
        var record = Self.task()
        record.finalToken = Self.token(1)
        record.worker = Self.name("node-2")
        record.leasedAt = nil
        let spans = Self.spans(of: record)
        #expect(
            Self.summaries(spans) == ["submit echo 0-0 ", "wait echo 0-110 ", "process echo 110-900 text(\"node-2\")"])
    }

    @Test(arguments: [
        (nil as String?, 5), ("mine", 5), ("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00", 0),
        ("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-03", 5),
        ("00-00000000000000000000000000000000-00f067aa0ba902b7-01", 5),
    ])
    func unsampledTraceProducesNoSpans(context: String?, count: Int) {
        #expect(Self.spans(of: Self.task(context: context)).count == count)
    }

    @Test func taskWithoutATraceStartsANewOne() throws {
        let record = Self.task(context: nil)
        let first = try #require(Self.spans(of: record).first)
        #expect(first.parent == nil)
        #expect((first.trace.high, first.trace.low) == (record.id.high, record.id.low))
        #expect(Self.spans(of: record, ratio: 0).isEmpty)
        #expect(!Self.spans(of: Self.task(), ratio: 0).isEmpty, "the trace parent's sampling decision applies")
        let some = (1...1000).count { !Self.spans(of: Self.task(UInt64($0), context: nil), ratio: 0.25).isEmpty }
        #expect((200...300).contains(some), "\(some)")
    }
}
