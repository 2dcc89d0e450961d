import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes

/// The trace that a request is part of, as W3C's Trace Context has it. It goes on with the tasks that the request submits: their workers find it
/// in the metadata, under the name of the header.
struct TraceParent {
    private static let name = "traceparent"
    private let value: String

    /// - Returns: nil: there is none, or one that nobody could read. The standard wants that ignored.
    init?(of headers: HTTPFields) {
        guard let value = headers[.traceParent], Self.isValid(Array(value.utf8)) else { return nil }
        self.value = value
    }

    /// `00-`, 32 digits of the trace, 16 of its span, 2 of flags. Later versions may have more behind them.
    private static func isValid(_ text: [UInt8]) -> Bool {
        let parts = text.split(separator: UInt8(ascii: "-"), omittingEmptySubsequences: false)
        let isHexadecimal = parts.prefix(4).joined().allSatisfy {
            (0x30...0x39).contains($0) || (0x61...0x66).contains($0)
        }
        guard parts.count >= 4, parts.prefix(4).map(\.count) == [2, 32, 16, 2], isHexadecimal,
            text.count <= Limits.metadataValueBytes
        else { return false }
        let isEmpty = [parts[1], parts[2]].contains { $0.allSatisfy { $0 == UInt8(ascii: "0") } }
        return !isEmpty && !parts[0].elementsEqual("ff".utf8)
            && (parts.count == 4 || !parts[0].elementsEqual("00".utf8))
    }

    func addToMetadata(of draft: inout WorkflowDraft) {
        for step in draft.steps.indices { addToMetadata(of: &draft.steps[step].spec) }
    }

    /// What the client has set stays as it is.
    ///
    /// - Parameter others: how many entries come to the metadata later.
    func addToMetadata(of spec: inout TaskSpec, reserving reservedEntries: Int = 0) {
        guard spec.metadata.count + reservedEntries < Limits.metadataEntries,
            !spec.metadata.contains(where: { $0.key == Self.name })
        else { return }
        spec.metadata.append(TaskSpec.Label(key: Self.name, value: value))
    }
}
