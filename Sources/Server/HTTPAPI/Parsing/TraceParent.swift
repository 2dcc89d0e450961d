import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes

/// A request's W3C Trace Context header. The value is stored under `traceparent` in the metadata of the submitted
/// tasks, so that workers can continue the trace.
struct TraceParent {
    private static let name = "traceparent"
    private let value: String

    /// Reads the header. Returns nil if the header is absent or invalid, because the standard requires ignoring an
    /// invalid header.
    init?(of headers: HTTPFields) {
        guard let value = headers[.traceParent], Self.isValid(Array(value.utf8)) else { return nil }
        self.value = value
    }

    /// Returns whether `text` is a valid `traceparent` value: a 2-digit version, a 32-digit trace ID, a 16-digit span
    /// ID and 2 digits of flags, all in hexadecimal. Versions after `00` may append more fields.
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

    /// Adds a `traceparent` entry to the task's metadata, unless the client has already set one or the metadata is
    /// full.
    ///
    /// - Parameter reservedEntries: The number of metadata entries that the caller adds later.
    func addToMetadata(of spec: inout TaskSpec, reserving reservedEntries: Int = 0) {
        guard spec.metadata.count + reservedEntries < Limits.metadataEntries,
            !spec.metadata.contains(where: { $0.key == Self.name })
        else { return }
        spec.metadata.append(TaskSpec.Label(key: Self.name, value: value))
    }
}
