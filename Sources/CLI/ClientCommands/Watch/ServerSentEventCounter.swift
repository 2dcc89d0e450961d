/// Counts the events in a Server-Sent Events stream as its bytes arrive.
///
/// The content is ignored. An event only triggers a refresh, which can fetch the details from any node.
struct ServerSentEventCounter {
    private var hasData = false
    /// The first bytes of the current line.
    private var linePrefix: [UInt8] = []

    private static let dataField = Array("data:".utf8)

    /// Consumes bytes, and returns the number of events that they complete.
    mutating func countEvents(completedBy bytes: some Sequence<UInt8>) -> Int {
        var count = 0
        for byte in bytes where byte != UInt8(ascii: "\r") {
            guard byte == UInt8(ascii: "\n") else {
                if linePrefix.count < Self.dataField.count { linePrefix.append(byte) }
                continue
            }
            // An empty line ends an event. An event without data is only a keep-alive.
            if linePrefix.isEmpty, hasData { count += 1 }
            hasData = !linePrefix.isEmpty && (hasData || linePrefix == Self.dataField)
            linePrefix.removeAll(keepingCapacity: true)
        }
        return count
    }
}
