import ApusPrimitives
import ApusTaskLedger

/// What has happened to the tasks of this owner in the last minute, by type.
struct TypeMeter: Sendable {
    /// Nil: nothing was ever measured.
    private var recent: LastMinute<[String: TypeFigures]>?  // Bound: `Limits.meteredTypes`.

    /// Before anything is noted of that moment.
    mutating func advance(to now: Instant) {
        if recent == nil { recent = LastMinute(begin: now, empty: [:]) }
        recent?.advance(to: now)
    }

    /// - Parameter wait: from when the task was due; nil: it is not its first start.
    mutating func started(_ type: String, after wait: Duration) { note(type) { $0.waits.add(wait) } }

    mutating func ended(_ type: String, hasFailed: Bool, after run: Duration) {
        note(type) { figures in
            if hasFailed { figures.failed += 1 } else { figures.completed += 1 }
            figures.runs.add(run)
        }
    }

    /// Beyond the limit, types that come first in the next part are measured.
    private mutating func note(_ type: String, _ change: (inout TypeFigures) -> Void) {
        recent?.note { figures in
            guard figures.count < Limits.meteredTypes || figures[type] != nil else { return }
            change(&figures[type, default: TypeFigures(name: type)])
        }
    }

    /// - Parameter running: attempts that run now, by type.
    func figures(running: [String: UInt64], at now: Instant) -> [TypeFigures] {
        let (parts, span) = recent?.told(at: now) ?? ([], .zero)
        var sums: [String: TypeFigures] = [:]
        for (type, figures) in parts.joined() { sums[type, default: TypeFigures(name: type)].add(figures) }
        for (type, count) in running { sums[type, default: TypeFigures(name: type)].running = count }
        return sums.values.sorted { ($1.running, $0.name) < ($0.running, $1.name) }.prefix(Limits.meteredTypes).map {
            var figures = $0
            figures.span = span
            return figures
        }
    }
}

extension OwnedQueue {
    func typeFigures() -> [TypeFigures] {
        var running: [String: UInt64] = [:]
        for ledger in owner.ownedLedgers {
            for id in owner.copy(of: ledger)?.state.leased ?? [] {
                guard let record = owner.task(id), record.lease?.isStarted == true else { continue }
                running[record.spec.type, default: 0] += 1
            }
        }
        return node.meters.onLoop.tasks.types.figures(running: running, at: node.now)
    }
}
