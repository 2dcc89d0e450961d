import ApusPrimitives
import ApusSimulator

/// Prints a table of failure detection results for several cluster sizes; see `MembershipExperiment`.
///
/// With the ping interval T = 200 ms and N nodes, the first ping reaches a silent node after T × e / (e - 1) on average.
/// The node is suspected one interval later. If two others confirm that, it is declared dead after another
/// 4 T × max(1, log10 N). The expected detection times are therefore 1.3, 2.1 and 2.9 s for 10, 100 and 1,000 nodes.
struct MembershipTable {
    func print() {
        Swift.print("healthy members falsely declared dead in 1,000 node-hours (5 to 10 members)")
        for loss in [0.0, 0.1] {
            var parameters = MembershipExperiment.Parameters()
            parameters.nodeHours = 1000
            parameters.loss = loss
            let report = MembershipExperiment.run(parameters, seed: 1)
            Swift.print(
                "  \(Int(loss * 100)) % loss: \(report.falseDeaths) deaths, \(report.falseSuspicions) suspicions")
        }
        Swift.print("")
        Swift.print(
            "members  kill detected by all: median, worst partition detected: median, worst  per member and second")
        for size in [10, 100, 1000] {
            let kills = measureCrashDetection(clusterSize: size, kind: .killed)
            let cables = measureCrashDetection(clusterSize: size, kind: .unplugged)
            let quiet = measureIdleTraffic(clusterSize: size)
            let seconds = quiet.nodeHours * 3600
            Swift.print(
                ReportFormatter.pad("\(size)", toWidth: 9)
                    + ReportFormatter.pad(formatDetectionTimes(kills), toWidth: 36)
                    + ReportFormatter.pad(formatDetectionTimes(cables), toWidth: 35)
                    + "\(ReportFormatter.formatNumber(Double(quiet.datagrams) / seconds)) datagrams, "
                    + "\(ReportFormatter.formatNumber(Double(quiet.datagramBytes) / seconds)) bytes")
        }
    }

    private func measureCrashDetection(clusterSize size: Int, kind: MembershipExperiment.Crash)
        -> MembershipExperiment.Report
    {
        var parameters = MembershipExperiment.Parameters()
        parameters.members = size...size
        parameters.settings.members = max(size, parameters.settings.members)
        parameters.crashes = size >= 1000 ? 3 : 20
        parameters.crash = kind
        return MembershipExperiment.run(parameters, seed: 1)
    }

    private func measureIdleTraffic(clusterSize size: Int) -> MembershipExperiment.Report {
        var parameters = MembershipExperiment.Parameters()
        parameters.members = size...size
        parameters.settings.members = max(size, parameters.settings.members)
        parameters.nodeHours = size >= 1000 ? 15 : 5
        parameters.warmUp = .seconds(40)
        return MembershipExperiment.run(parameters, seed: 1)
    }

    private func formatDetectionTimes(_ report: MembershipExperiment.Report) -> String {
        func formatQuantile(_ fraction: Double) -> String {
            MembershipExperiment.Report.quantile(fraction, of: report.fullDetectionTimes).map {
                "\($0.milliseconds) ms"
            } ?? "never"
        }
        let missed = report.undetected > 0 ? ", \(report.undetected) undetected" : ""
        return "\(formatQuantile(0.5)), \(formatQuantile(1))\(missed)"
    }
}
