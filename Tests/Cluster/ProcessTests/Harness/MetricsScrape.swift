import ApusAPIModel
import Foundation

@testable import ApusClientCommands

/// The parsed `/metrics` response of a node.
struct MetricsScrape {
    struct Series: Hashable {
        var name: String
        var labels: [String: String]
        var value: Double
    }

    let text: String
    /// The type of each metric, such as `counter`, keyed by metric name.
    let kinds: [String: String]
    let series: [Series]

    init(_ node: TestNode) async throws {
        let response = try await node.send(.get, "/metrics")
        guard response.status == 200 else { throw HarnessError("/metrics: \(response.status)") }
        try self.init(String(decoding: response.body, as: UTF8.self))
    }

    private init(_ text: String) throws {
        self.text = text
        var kinds: [String: String] = [:]
        var series: [Series] = []
        for line in text.split(separator: "\n") {
            if let match = line.wholeMatch(of: /# TYPE (\w+) (\w+)/) {
                kinds[String(match.output.1)] = String(match.output.2)
            } else if !line.hasPrefix("#") {
                guard let match = line.wholeMatch(of: /(\w+)(?:\{(.*)\})? (\S+)/), let value = Double(match.output.3)
                else { throw HarnessError("not a metric series: \(line)") }
                var labels: [String: String] = [:]
                for label in (match.output.2 ?? "").matches(of: /(\w+)="([^"]*)"/) {
                    labels[String(label.output.1)] = String(label.output.2)
                }
                series.append(Series(name: String(match.output.1), labels: labels, value: value))
            }
        }
        self.kinds = kinds
        self.series = series
    }

    /// Returns the sum of all series with this name and these labels, or nil if no series matches.
    func value(_ name: String, _ labels: [String: String] = [:]) -> Double? {
        let found = series.filter { series in
            series.name == name && labels.allSatisfy { series.labels[$0.key] == $0.value }
        }
        return found.isEmpty ? nil : found.reduce(0) { $0 + $1.value }
    }
}
