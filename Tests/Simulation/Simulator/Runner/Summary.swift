import ApusSimulator
import Foundation

/// How many runs passed, failed, or ended before all checks were made.
struct VerdictCounts: CustomStringConvertible, Sendable {
    var passed = 0
    var inconclusive = 0
    var failed = 0

    var total: Int { passed + inconclusive + failed }
    var description: String { "seeds: \(passed) passed, \(inconclusive) inconclusive, \(failed) failed" }
}

/// The aggregated results of many runs.
struct Summary: Sendable {
    private var verdicts = VerdictCounts()
    var runs: Int { verdicts.total }
    private var repeats = 0
    private var failed: [String: Int] = [:]
    private var nodeSeconds = 0.0
    private var seconds = 0.0
    private var events: UInt64 = 0
    /// The XOR of the trace hashes of all runs, which does not depend on their order. The value stays the same after a
    /// code change that does not affect node behavior.
    private var traces: UInt64 = 0
    private var elapsed = 0.0
    private var faults: [String: Int] = [:]
    private var weakenedFaults = 0
    private var counts: [String: Int] = [:]
    private var duplicates: [String: Int] = [:]
    private var exemptions: [String: Int] = [:]
    private var recoverySeconds: [Double] = []
    private var worstGap = (seconds: 0.0, seed: UInt64(0))
    private var slowest = (seconds: 0.0, seed: UInt64(0))

    mutating func add(_ report: SimulationReport, isRepeated: Bool) {
        if isRepeated { repeats += 1 }
        if let failure = report.failure {
            verdicts.failed += 1
            failed[failure.property, default: 0] += 1
        } else if report.inconclusiveReason != nil {
            verdicts.inconclusive += 1
        } else {
            verdicts.passed += 1
        }
        for name in report.exemptions { exemptions[name, default: 0] += 1 }
        seconds += report.seconds
        nodeSeconds += report.seconds * Double(report.nodes)
        events += report.events
        traces ^= report.traceHash
        elapsed += report.elapsed
        faults.merge(report.faults, uniquingKeysWith: +)
        weakenedFaults += report.spared.values.reduce(0, +)
        counts.merge(report.counts, uniquingKeysWith: +)
        duplicates.merge(report.duplicates, uniquingKeysWith: +)
        if let time = report.secondsToHealth { recoverySeconds.append(time) }
        if report.worstGap > worstGap.seconds { worstGap = (report.worstGap, report.seed) }
        if report.elapsed > slowest.seconds { slowest = (report.elapsed, report.seed) }
    }

    func formatReport(realSeconds: Double) -> String {
        var lines = [
            "\(runs) runs, \(ReportFormatter.formatNumber(seconds / 3600)) cluster-hours, \(ReportFormatter.formatNumber(nodeSeconds / 3600)) node-hours, "
                + "\(ReportFormatter.formatWithSeparators(events)) events in \(ReportFormatter.formatNumber(realSeconds)) s "
                + "(\(ReportFormatter.formatNumber(elapsed)) s of processor time, slowest seed \(slowest.seed): "
                + "\(ReportFormatter.formatNumber(slowest.seconds)) s)"
        ]
        lines.append("traces: \(String(traces, radix: 16))")
        let all = faults.values.reduce(0, +)
        lines.append(
            "faults: \(all), of which \(weakenedFaults) were weakened because they would have destroyed the last replica"
        )
        lines += ReportFormatter.formatCountColumns(faults)
        lines.append("events:")
        lines += ReportFormatter.formatCountColumns(counts)
        lines.append("attempts repeated although they had not failed, by cause:")
        lines += duplicates.isEmpty ? ["  none"] : ReportFormatter.formatCountColumns(duplicates)
        lines.append("runs in which an exemption applied:")
        lines += exemptions.isEmpty ? ["  none"] : ReportFormatter.formatCountColumns(exemptions)
        if !recoverySeconds.isEmpty {
            let sorted = recoverySeconds.sorted()
            lines.append(
                "recovery after healing: median \(ReportFormatter.formatNumber(sorted[sorted.count / 2])) s, p99 "
                    + "\(ReportFormatter.formatNumber(sorted[sorted.count * 99 / 100])) s, worst "
                    + "\(ReportFormatter.formatNumber(sorted[sorted.count - 1])) s; longest time without an accepted task during "
                    + "faults: \(ReportFormatter.formatNumber(worstGap.seconds)) s (seed \(worstGap.seed))")
        }
        lines.append(
            "\(repeats) seeds ran twice, with a different set iteration order, and were compared event by event")
        lines.append(verdicts.description)
        if failed.isEmpty {
            lines.append("no violation")
        } else {
            lines.append(
                "VIOLATIONS: "
                    + failed.sorted { $0.key < $1.key }.map { "\($0.key) \($0.value)" }.joined(separator: ", "))
        }
        return lines.joined(separator: "\n")
    }
}
