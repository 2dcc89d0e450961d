import ApusSimulator
import Foundation

/// Formats the simulator's output.
enum ReportFormatter {
    static var optionsTable: String {
        var lines = ["name                 values (weight)                         description"]
        for option in PlanOption.all {
            let values = option.values.map { value, weight in
                option.values.count == 1 ? option.formatValue(value) : "\(option.formatValue(value)) (\(weight))"
            }
            lines.append(
                pad(option.name, toWidth: 20) + " " + pad(values.joined(separator: " "), toWidth: 39) + " "
                    + option.meaning)
        }
        return lines.joined(separator: "\n")
    }

    static func formatHeadline(of failure: SimulationReport.Failure, request: SimulationRequest) -> String {
        "seed \(request.seed) fails: \(failure.property) after \(formatNumber(failure.seconds)) virtual seconds: \(failure.detail)"
    }

    static func formatFailure(
        _ report: SimulationReport, request: SimulationRequest, originalRequest: SimulationRequest
    ) -> String {
        guard let failure = report.failure else { return "" }
        var lines = [
            "", "FAILED: seed \(report.seed), \(failure.property): \(failure.meaning)",
            "  after \(formatNumber(failure.seconds)) virtual seconds: \(failure.detail)", "",
        ]
        lines += report.plan
        if !report.lastEvents.isEmpty {
            lines.append("last events:")
            lines += report.lastEvents.suffix(60).map { "  " + $0 }
        }
        let bug = request.bug.map { " (with the planted bug \($0))" } ?? ""
        lines.append(
            "reproduce\(bug): scripts/simulate --seed \(request.seed) \(request.settings.joined(separator: " "))")
        if request.settings != originalRequest.settings {
            lines.append(
                "before minimizing: scripts/simulate --seed \(originalRequest.seed) \(originalRequest.settings.joined(separator: " "))"
            )
        }
        return lines.joined(separator: "\n") + "\n"
    }

    /// Prints a line and flushes it immediately, even if standard output is a file.
    static func printAndFlush(_ line: String) {
        print(line)
        fflush(nil)
    }

    /// Formats the counts as lines of three columns, sorted by name.
    static func formatCountColumns(_ counts: [String: Int]) -> [String] {
        let cells = counts.sorted { $0.key < $1.key }.map { pad("\($0.key) \($0.value)", toWidth: 32) }
        return stride(from: 0, to: cells.count, by: 3).map { "  " + cells[$0..<min($0 + 3, cells.count)].joined() }
    }

    static func formatNumber(_ value: Double) -> String { String(format: value < 100 ? "%.2f" : "%.0f", value) }

    static func formatWithSeparators(_ value: UInt64) -> String {
        var groups: [String] = []
        var remainder = value
        while remainder >= 1000 {
            groups.append(String(1000 + remainder % 1000).dropFirst().description)
            remainder /= 1000
        }
        return ([String(remainder)] + groups.reversed()).joined(separator: ",")
    }

    static func pad(_ text: String, toWidth width: Int) -> String {
        text + String(repeating: " ", count: max(0, width - text.count))
    }
}
