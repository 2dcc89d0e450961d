import ApusAPIModel
import Foundation

@testable import ApusClientCommands

/// What a node answers to Prometheus.
struct Scrape {
    struct Series: Hashable {
        var name: String
        var labels: [String: String]
        var value: Double
    }

    let text: String
    /// By name.
    let kinds: [String: String]
    let series: [Series]

    init(_ node: TestNode) async throws {
        let answer = try await node.send(.get, "/metrics")
        guard answer.status == 200 else { throw HarnessError("/metrics: \(answer.status)") }
        try self.init(String(decoding: answer.body, as: UTF8.self))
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
                else { throw HarnessError("no series: \(line)") }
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

    /// The sum of all series that have these labels; nil: there is none.
    func value(_ name: String, _ labels: [String: String] = [:]) -> Double? {
        let found = series.filter { series in
            series.name == name && labels.allSatisfy { series.labels[$0.key] == $0.value }
        }
        return found.isEmpty ? nil : found.reduce(0) { $0 + $1.value }
    }
}
