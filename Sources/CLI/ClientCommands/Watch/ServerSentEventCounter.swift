/// Counts the events of a stream (Server-Sent Events) as its bytes come.
///
/// Only that something has happened is of interest here: what, the documents of the API tell, whichever node answers.
struct ServerSentEventCounter {
    private var hasData = false
    /// The first bytes of the line that has begun.
    private var linePrefix: [UInt8] = []

    private static let dataField = Array("data:".utf8)

    /// How many events these bytes end.
    mutating func countEvents(_ bytes: some Sequence<UInt8>) -> Int {
        var count = 0
        for byte in bytes where byte != UInt8(ascii: "\r") {
            guard byte == UInt8(ascii: "\n") else {
                if linePrefix.count < Self.dataField.count { linePrefix.append(byte) }
                continue
            }
            // An empty line ends an event. One without data is a sign of life.
            if linePrefix.isEmpty, hasData { count += 1 }
            hasData = !linePrefix.isEmpty && (hasData || linePrefix == Self.dataField)
            linePrefix.removeAll(keepingCapacity: true)
        }
        return count
    }
}
