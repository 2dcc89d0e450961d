import ApusPrimitives
import ApusService

/// Renders metrics in the Prometheus text exposition format, version 0.0.4.
struct PrometheusText {
    static let contentType = "text/plain; version=0.0.4; charset=utf-8"

    private(set) var bytes: [UInt8] = []

    init(_ metrics: [Metric]) {
        bytes.reserveCapacity(64 << 10)
        for metric in metrics { writeMetric(metric) }
    }

    private mutating func writeMetric(_ metric: Metric) {
        append("# HELP ", metric.name, " ", metric.help, "\n# TYPE ", metric.name, " ", metric.kind.rawValue, "\n")
        for series in metric.series {
            // The labels are formatted once, because all lines of a histogram share them.
            let labels = series.labels.map { "\($0.name)=\"\(Self.escapeLabelValue($0.value))\"" }.joined(
                separator: ",")
            switch series.value {
            case .number(let value): writeSample(metricName: metric.name, labels: labels, value: value)
            case .histogram(let histogram):
                writeHistogram(metricName: metric.name, labels: labels, histogram: histogram)
            }
        }
    }

    private mutating func writeHistogram(metricName name: String, labels: String, histogram: Histogram) {
        let start = labels.isEmpty ? "" : labels + ","
        var total: UInt64 = 0
        for (count, bound) in zip(histogram.counts, histogram.bounds.map(Self.formatNumber) + ["+Inf"]) {
            total += count
            writeSample(metricName: name + "_bucket", labels: "\(start)le=\"\(bound)\"", value: Double(total))
        }
        writeSample(metricName: name + "_sum", labels: labels, value: histogram.sum)
        writeSample(metricName: name + "_count", labels: labels, value: Double(total))
    }

    private mutating func writeSample(metricName name: String, labels: String, value: Double) {
        append(name)
        if !labels.isEmpty { append("{", labels, "}") }
        append(" ", Self.formatNumber(value), "\n")
    }

    private mutating func append(_ parts: String...) { for part in parts { bytes.append(contentsOf: part.utf8) } }

    private static func formatNumber(_ value: Double) -> String {
        Int64(exactly: value).map { String($0) } ?? "\(value)"
    }

    private static func escapeLabelValue(_ text: String) -> String {
        guard text.utf8.contains(where: { [0x0A, 0x22, 0x5C].contains($0) }) else { return text }
        return text.replacing("\\", with: "\\\\").replacing("\"", with: "\\\"").replacing("\n", with: "\\n")
    }
}
