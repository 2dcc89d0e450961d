import ApusPrimitives
import ApusService

/// Metrics as Prometheus reads them: its text format, version 0.0.4.
struct MetricsText {
    static let contentType = "text/plain; version=0.0.4; charset=utf-8"

    private(set) var bytes: [UInt8] = []

    init(_ metrics: [Metric]) {
        bytes.reserveCapacity(64 << 10)
        for metric in metrics { write(metric) }
    }

    private mutating func write(_ metric: Metric) {
        put("# HELP ", metric.name, " ", metric.help, "\n# TYPE ", metric.name, " ", metric.kind.rawValue, "\n")
        for series in metric.series {
            // The same for all lines of a histogram.
            let labels = series.labels.map { "\($0.name)=\"\(Self.escaped($0.value))\"" }.joined(separator: ",")
            switch series.value {
            case .number(let value): line(metric.name, labels, value)
            case .histogram(let histogram): write(metric.name, labels, histogram)
            }
        }
    }

    private mutating func write(_ name: String, _ labels: String, _ histogram: Histogram) {
        let start = labels.isEmpty ? "" : labels + ","
        var total: UInt64 = 0
        for (count, bound) in zip(histogram.counts, histogram.bounds.map(Self.text) + ["+Inf"]) {
            total += count
            line(name + "_bucket", "\(start)le=\"\(bound)\"", Double(total))
        }
        line(name + "_sum", labels, histogram.sum)
        line(name + "_count", labels, Double(total))
    }

    private mutating func line(_ name: String, _ labels: String, _ value: Double) {
        put(name)
        if !labels.isEmpty { put("{", labels, "}") }
        put(" ", Self.text(value), "\n")
    }

    private mutating func put(_ parts: String...) { for part in parts { bytes.append(contentsOf: part.utf8) } }

    private static func text(_ value: Double) -> String {
        Int64(exactly: value).map { String($0) } ?? "\(value)"
    }

    private static func escaped(_ text: String) -> String {
        guard text.utf8.contains(where: { [0x0A, 0x22, 0x5C].contains($0) }) else { return text }
        return text.replacing("\\", with: "\\\\").replacing("\"", with: "\\\"").replacing("\n", with: "\\n")
    }
}
