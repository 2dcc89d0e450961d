import ApusPrimitives
import Foundation
import Synchronization

@testable import ApusClientCommands

/// Records when faults affected which nodes and when handlers started, to determine whether a fault explains each rerun
/// of a task.
///
/// The runs file has no timestamps, so start times are derived by sampling its size every 50 ms.
final class FaultWindows: Sendable {
    private struct Window {
        var nodes: Set<String>
        var startTime: ContinuousClock.Instant
        var endTime: ContinuousClock.Instant?
        var label: String
    }

    private struct State {
        var windows: [Window] = []
        /// Timestamped samples of the size of the runs file.
        var sizeSamples: [(bytes: Int, at: ContinuousClock.Instant)] = []
    }

    private let cluster: LocalCluster
    private let state = Mutex(State())

    init(_ cluster: LocalCluster) { self.cluster = cluster }

    /// Samples the size of the runs file until the calling task is cancelled.
    func sampleRunsFile() async throws {
        while !Task.isCancelled {
            let bytes = cluster.runsFileBytes()
            state.withLock { $0.sizeSamples.append((bytes, .now)) }
            try? await Task.sleep(for: .milliseconds(50))
        }
    }

    /// Runs `body`, and records its duration as a fault window for `nodes`.
    func recordFault(_ label: String, _ nodes: [TestNode], _ body: () async throws -> Void) async throws {
        let index = state.withLock { state in
            state.windows.append(Window(nodes: Set(nodes.map(\.name)), startTime: .now, label: label))
            return state.windows.count - 1
        }
        try await body()
        state.withLock { $0.windows[index].endTime = .now }
    }

    /// How long before a fault a run may start and still be interrupted by it. The margin covers a short attempt and
    /// the commit of its outcome on a busy machine.
    private static let marginBefore = Duration.seconds(1.5)
    /// How long after a fault a returning node may still finish or reclaim its earlier tasks.
    private static let marginAfter = Duration.seconds(1.5)

    /// Returns the number of reruns, and a description of each task that was rerun although no fault affected the nodes
    /// that ran it.
    func classifyReruns(_ runs: [LocalCluster.HandlerRun]) -> (repeated: Int, unexplained: [String]) {
        let (windows, sizeSamples) = state.withLock { ($0.windows, $0.sizeSamples) }
        var byTask: [String: [(end: Int, run: LocalCluster.HandlerRun)]] = [:]
        var end = 0
        for run in runs {
            end += run.bytes
            byTask[run.task, default: []].append((end, run))
        }
        var repeated = 0
        var unexplained: [String] = []
        for (task, all) in byTask.sorted(by: { $0.key < $1.key }) where all.count > 1 {
            repeated += all.count - 1
            var explanations: [String] = []
            let lastStart = sizeSamples.first { $0.bytes >= all[all.count - 1].end }?.at ?? .now
            let explainedCount = all.count { end, run in
                // The run started between the last sample that excludes its line and the first sample that includes it.
                let latest = sizeSamples.first { $0.bytes >= end }?.at ?? .now
                let earliest = sizeSamples.last { $0.bytes < end }?.at ?? latest
                let lastFault = windows.last {
                    $0.nodes.contains(run.node) && $0.startTime <= latest + Self.marginBefore
                }
                explanations.append(
                    "\(run.token) on \(run.node) "
                        + (lastFault.map { "\(formatDuration(latest - $0.startTime)) after \($0.label) began" }
                            ?? "before any fault"))
                let concurrent = windows.filter {
                    latest >= $0.startTime - Self.marginBefore && earliest <= ($0.endTime ?? .now) + Self.marginAfter
                }
                // A fault on the task's owner or its replica can delay the outcome until a later fault hits this node.
                let later =
                    concurrent.isEmpty ? [] : windows.filter { earliest < $0.startTime && $0.startTime < lastStart }
                return (concurrent + later).contains { $0.nodes.contains(run.node) }
            }
            // One run of each task is expected and needs no explanation.
            if explainedCount < all.count - 1 { unexplained.append("\(task): \(explanations.joined(separator: "; "))") }
        }
        return (repeated, unexplained)
    }
}
