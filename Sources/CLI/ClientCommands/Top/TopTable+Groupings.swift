import ApusAPIReports
import Foundation

/// The entity that each row of `top` represents.
enum TopGrouping: String, CaseIterable {
    case type
    case queue
    case node
}

/// Builds the type, queue and node tables of `top` from the latest samples.
extension TopTable {
    init(_ history: TopHistory, by grouping: TopGrouping) {
        switch grouping {
        case .type: self.init(types: history)
        case .queue: self.init(queues: history.last)
        case .node: self.init(nodes: history)
        }
    }

    private init(types history: TopHistory) {
        columns = [
            .nameColumn("TYPE"), .numberColumn("RUNS/S", width: 7, jsonKey: "runs_per_second"),
            .numberColumn("BUSY", width: 5, jsonKey: "running"),
            .barColumn("SLOT TIME", dropPriority: 1, jsonKey: "slot_time_share"),
            .numberColumn("P95 WAIT", width: 9, jsonKey: "p95_wait_seconds"),
            .numberColumn("P95 RUN", width: 8, jsonKey: "p95_run_seconds"),
            .numberColumn("FAILED", width: 7, jsonKey: "failure_share"),
        ]
        defaultSortColumn = 3
        guard let sample = history.last else {
            rows = []
            return
        }
        let loads = history.busySlotsByType
        let totalLoad = loads.values.reduce(0, +)
        rows = sample.types.compactMap { type in
            let running = sample.runningAttemptCount(of: type)
            let share = totalLoad > 0 ? loads[type.name].map { $0 / totalLoad } : nil
            let recent = type.recent
            let rate = recent.map { $0.completionRate + $0.failureRate }
            // Hide idle task types, because every node serves a dozen built-in types that may never be used.
            guard running > 0 || rate ?? 0 > 0 || recent?.wait.p95 != nil || share ?? 0 > 0 else { return nil }
            let failed = recent.flatMap { recent in rate.flatMap { $0 > 0 ? recent.failureRate / $0 : nil } }
            return Row(
                name: type.name,
                cells: [
                    .textCell(type.name), .rateCell(rate), .countCell(running),
                    Cell(content: .bar(share ?? 0), sortValue: share ?? 0, color: .cyan),
                    .durationCell(seconds: recent?.wait.p95),
                    .durationCell(seconds: recent?.run.p95),
                    .textCell(
                        failed.map { String(format: "%.1f%%", $0 * 100) } ?? "-", sortValue: failed,
                        color: failed ?? 0 > 0.1 ? .red : nil),
                ])
        }
    }

    private init(queues sample: TopSample?) {
        columns = [
            .nameColumn("QUEUE"), .numberColumn("MAX WAIT", width: 9),
            .numberColumn("READY", width: 6, jsonKey: "ready"),
            .numberColumn("RUNNING", width: 8, jsonKey: "running"),
            .numberColumn("IN/S", width: 6, dropPriority: 2, jsonKey: "arrivals_per_second"),
            .numberColumn("OUT/S", width: 6, dropPriority: 1, jsonKey: "finished_per_second"),
            .numberColumn("P95 WAIT", width: 9, jsonKey: "p95_wait_seconds"),
            .numberColumn("P95 RUN", width: 8, jsonKey: "p95_run_seconds"),
        ]
        defaultSortColumn = 1
        rows = (sample?.queues ?? []).map { queue in
            let wait: Cell =
                queue.settings.isPaused
                ? .textCell("paused", sortValue: -1, color: .yellow) : .durationCell(seconds: queue.oldestAgeSeconds)
            return Row(
                name: queue.name,
                cells: [
                    .textCell(queue.displayName), wait, .countCell(queue.depth["pending"]),
                    .countCell(queue.depth["processing"]),
                    .rateCell(queue.recent.arrivalRate), .rateCell(queue.recent.completionRate),
                    .durationCell(seconds: queue.recent.wait.p95),
                    .durationCell(seconds: queue.recent.run.p95),
                ])
        }
    }

    private init(nodes history: TopHistory) {
        columns = [
            .nameColumn("NODE"), .textColumn("STATE", width: 9...9),
            .barColumn("SLOTS"), .numberColumn("BUSY", width: 6, jsonKey: "running"),
            .numberColumn("RAN/S", width: 6, jsonKey: "ran_per_second"),
            .numberColumn("OUT/S", width: 6, dropPriority: 3, jsonKey: "finished_per_second"),
            .numberColumn("READY", width: 6, jsonKey: "ready"),
            .numberColumn("UNFINISHED", width: 11, jsonKey: "unfinished"),
            .numberColumn("STOLEN/S", width: 9, dropPriority: 1, jsonKey: "stolen_per_second"),
            .numberColumn("JOURNAL", width: 8, dropPriority: 2, jsonKey: "journal_bytes"),
        ]
        defaultSortColumn = 0
        rows = (history.last?.cluster.members ?? []).filter { $0.state != "left" }.map { member in
            let isReporting = member.busy != nil
            let (state, color) = member.displayState
            let finishRate = history.ratePerSecond(ofNode: member.name) { member in
                member.completed.map { $0 &+ (member.failed ?? 0) }
            }
            return Row(
                name: member.name,
                cells: [
                    .textCell(member.name), .textCell(state, sortValue: nil, color: color),
                    Cell(
                        content: .slots(member.busy ?? 0, of: isReporting ? member.slots : 0),
                        sortValue: member.busy.map { Double($0) / Double(max(1, member.slots)) }, color: .cyan),
                    .textCell(
                        member.busy.map { "\($0)/\(member.slots)" } ?? "-", sortValue: member.busy.map { Double($0) }),
                    .rateCell(history.ratePerSecond(ofNode: member.name, counter: \.ran)),
                    .rateCell(finishRate), .countCell(isReporting ? member.load.ready : nil),
                    .countCell(isReporting ? member.load.open : nil),
                    .rateCell(isReporting ? history.ratePerSecond(ofNode: member.name, counter: \.stolen) : nil),
                    .textCell(
                        member.disk.map { formatBytes($0.journalBytes) } ?? "-",
                        sortValue: member.disk.map { Double($0.journalBytes) },
                        color: member.disk?.isFull == true ? .red : nil),
                ])
        }
    }
}
