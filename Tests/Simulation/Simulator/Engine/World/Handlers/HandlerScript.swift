import ApusPrimitives

/// The instructions that `SimulatedHandler` follows, encoded as the JSON payload of a simulated task.
package struct HandlerScript: Hashable, Sendable {
    package enum Outcome: UInt8, Hashable, Sendable {
        case completes
        /// The handler fails with a retryable error.
        case fails
        /// The handler fails with a permanent error.
        case failsPermanently
        /// The handler returns only when it is cancelled.
        case hangs
        /// The handler ignores cancellation, and completes.
        case ignoresCancellation
    }

    /// The duration of an attempt, in virtual milliseconds.
    package var milliseconds: UInt32
    package var outcome: Outcome
    /// The number of attempts at the start of each run that fail with a retryable error. Later attempts end as
    /// `outcome` specifies.
    package var failures: UInt32
    package var resultBytes: UInt32
    /// The number of steps that the handler adds to its workflow halfway through the attempt.
    package var children: UInt32 = 0

    package init(milliseconds: UInt32, outcome: Outcome = .completes, failures: UInt32 = 0, resultBytes: UInt32 = 8) {
        self.milliseconds = milliseconds
        self.outcome = outcome
        self.failures = failures
        self.resultBytes = resultBytes
    }

    /// The script encoded as a JSON array of numbers. `children` is omitted if it is zero.
    package var payload: [UInt8] {
        let more = children > 0 ? ",\(children)" : ""
        return Array("[\(milliseconds),\(outcome.rawValue),\(failures),\(resultBytes)\(more)]".utf8)
    }

    /// The bytes with which every marked payload ends.
    package static let markEnd = Array(";\"]".utf8)

    /// Returns `payload` with a final string element, which makes it unique and longer.
    package func payload(markedWith mark: String, paddingBytes: Int) -> [UInt8] {
        Array(payload.dropLast()) + Array(",\"\(mark)\(String(repeating: "x", count: paddingBytes))".utf8)
            + Self.markEnd
    }

    var result: [UInt8] { [UInt8](repeating: UInt8(ascii: "1"), count: max(1, Int(resultBytes))) }

    /// Whether the handler is so short that a node runs it on the event loop, without taking virtual time.
    var runsInline: Bool { milliseconds <= 2 && outcome != .hangs && children == 0 }

    /// Whether the handler saves a checkpoint halfway through the attempt.
    var savesCheckpoint: Bool { milliseconds >= 50 && milliseconds % 4 == 1 }

    /// The scripts of the child steps that the handler adds to its workflow. Every second child fails once. If there
    /// are several children, the last one adds a child of its own.
    var childScripts: [HandlerScript] {
        (0..<children).map { index in
            var script = HandlerScript(milliseconds: max(1, milliseconds / 2), failures: index % 2)
            if index > 0, index == children - 1 { script.children = 1 }
            return script
        }
    }

    /// Returns the names of the child steps that the step named `ref` adds to its workflow.
    func childRefs(of ref: String) -> [String] { (0..<children).map { "\(ref)-\($0)" } }

    /// Decodes a script. Returns nil unless the bytes have the format of `payload`.
    package init?(_ payload: [UInt8]) {
        guard payload.first == UInt8(ascii: "["), payload.last == UInt8(ascii: "]") else { return nil }
        var numbers: [UInt32] = [0]
        // The numbers end before the closing bracket, or before the comma that precedes a mark.
        for byte in payload.dropFirst().prefix(while: { $0 != UInt8(ascii: "\"") }).dropLast() {
            if byte == UInt8(ascii: ",") {
                numbers.append(0)
                continue
            }
            guard (0x30...0x39).contains(byte) else { return nil }
            let (product, overflow) = numbers[numbers.count - 1].multipliedReportingOverflow(by: 10)
            let (sum, carry) = product.addingReportingOverflow(UInt32(byte - 0x30))
            guard !overflow, !carry else { return nil }
            numbers[numbers.count - 1] = sum
        }
        guard (4...5).contains(numbers.count), numbers[1] <= UInt8.max,
            let outcome = Outcome(rawValue: UInt8(numbers[1]))
        else {
            return nil
        }
        self.init(milliseconds: numbers[0], outcome: outcome, failures: numbers[2], resultBytes: numbers[3])
        if numbers.count == 5 { children = numbers[4] }
    }
}
