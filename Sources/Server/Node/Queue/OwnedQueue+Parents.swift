import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Tasks that wait for tasks of other owners, and tasks that others wait for (`TaskLedger/Releasing`).
extension OwnedQueue {
    /// What this node's tasks wait for is asked of the nodes that have it.
    func askParents() {
        let parents = owner.parentsToAsk(at: node.now, timestamp: node.timestamp)
        guard !parents.isEmpty else { return }
        let service = NodeService(node)
        Task.detached(executorPreference: node.handlerExecutor) { [self] in
            let found = await service.look(after: parents)
            node.scheduler.execute { self.onLoop { $0.learned(found) } }
        }
    }

    /// Finds the tasks that now represent the signals of retried tasks.
    func resolveSignals() {
        guard owner.hasSignalLookups, case let lookups = owner.takeSignalLookups(at: node.now), !lookups.isEmpty else {
            return
        }
        let service = NodeService(node)
        Task.detached(executorPreference: node.handlerExecutor) { [self] in
            let tasks = await service.signalTasks(lookups.flatMap(\.signals)).map { outcome -> TaskID? in
                if case .accepted(let task) = outcome { task.id } else { nil }
            }
            if tasks.contains(nil) { await service.sleep(Limits.unknownInterval) }
            node.scheduler.execute {
                self.onLoop {
                    $0.owner.finish(lookups, tasks: tasks)
                    $0.turn()
                }
            }
        }
    }

    private func learned(_ found: [(parent: TaskID, look: ParentLook)]) {
        for (parent, look) in found {
            switch look {
            case .ended(let outcome): owner.dependencyEnded(parent, outcome, timestamp: node.timestamp)
            case .open: owner.parentExists(parent)
            case .unknown: owner.parentUnknown(parent, at: node.now, timestamp: node.timestamp)
            // It is asked for again.
            case .unavailable: break
            }
        }
        turn()
    }

    /// What this node knows of tasks that others wait for.
    ///
    /// - Parameter asker: another node is told when those end that have not.
    func answer(after parents: [TaskID], for asker: NodeName) -> [ParentAnswer] {
        var bytes = 0
        return parents.map { id in
            guard let record = owner.task(id) else { return .unknown }
            guard mayVouch, owner.isTellable(record), var outcome = record.outcome else {
                owner.noteWanted(id)
                if asker != node.name, let ledger = owner.ledger(of: id) { watchers.note(asker, of: id, in: ledger) }
                return .open
            }
            bytes += outcome.result?.count ?? 0
            // It can be asked for by itself.
            if bytes > Bound.parentNews.bytes { outcome.result = nil }
            return .ended(outcome)
        }
    }

    /// Tasks have ended, committed: those who have asked are told.
    func tellWatchers(of ended: [TaskRecord]) {
        var news: [NodeName: [ParentNews]] = [:]
        for record in ended {
            let names = watchers.take(record.id)
            guard let outcome = record.outcome else { continue }
            for name in names { news[name, default: []].append(ParentNews(parent: record.id, outcome: outcome)) }
        }
        for name in news.keys.sorted() {
            guard let peer = node.peers[name], let all = news[name] else { continue }
            node.tell(.parentsEnded, all, to: peer, within: .parentNews, \.outcome.cost)
        }
    }

    /// Somebody who was asked tells.
    func heard(_ news: [ParentNews]) {
        for item in news { owner.dependencyEnded(item.parent, item.outcome, timestamp: node.timestamp) }
        turn()
    }
}

extension Bound {
    /// Ends in one message about tasks that others wait for.
    static let parentNews = Bound(count: Limits.askedParents, bytes: 2 << 20)
}
