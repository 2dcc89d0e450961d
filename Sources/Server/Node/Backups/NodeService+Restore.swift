import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Taking in lines of a backup.
///
/// All ledgers of one view are asked which of the tasks they know. The others go to the homes of their shards, as those of a lost ledger do,
/// and only in that view. Two requests with the same task meet there, or the later one hears of the earlier: no task comes twice.
extension NodeService {
    func restoreBackup(_ bytes: [UInt8], _ options: RestoreOptions) async throws(BackupFailure) -> RestoreReport {
        let lines = try BackupLines(bytes, epoch: epoch)
        let settings = options.keepsSettings ? [] : lines.settings
        var report = RestoreReport()
        // Settings of a newer kind need the same of the members.
        if !settings.isEmpty || !lines.items.isEmpty {
            try await retryingInStableView { (view) async throws(BackupFailure) in
                try await requireBackupSupport(in: view)
            }
        }
        // Nodes of Apus 1.1 cannot read the entry `restored`, whatever its task says.
        if !lines.items.isEmpty || settings.contains(where: \.needsNewFeatureLevel) {
            switch await raiseFeatureLevel() {
            case nil: break
            case .olderMember(let name)?: throw .memberTooOld(name)
            case .some:
                throw .unavailable("not all nodes have confirmed that they support restoring a backup; try again")
            }
        }
        if options.pausesQueues {
            report.paused = Set(settings.flatMap(\.queues) + lines.items.flatMap(\.entry.queues)).sorted()
            _ = try await applySettingsChanges(report.paused.map { .queue($0, [.isPaused(true)]) })
        }
        let now = Timestamp(milliseconds: min(max(node.timestamp.milliseconds, 0), Limits.lastMillisecond))
        // These queues were paused after the backup, perhaps because of the incident that led to the restore.
        let stillPaused = settings.filter { $0.resumesQueue && node.view?.settings.queue($0.name).isPaused == true }
            .map(\.name)
        func operation(_ setting: BackupSetting) -> SettingsOperation {
            setting.operation(pausing: options.pausesQueues || stillPaused.contains(setting.name), at: now)
        }
        var changed: [SettingsOperation] = []
        for setting in settings where setting.kind == "app" {
            changed += try await applySettingsChanges([operation(setting)])
        }
        changed += try await applySettingsChanges(settings.filter { $0.kind != "app" }.map(operation))
        report.settings = changed.count
        report.changed = changed.compactMap { BackupSetting($0) }.map { "\($0.kind) \($0.name)" }
        report.stillPaused = options.pausesQueues ? [] : stillPaused
        report.backupSchedules = Set(settings.flatMap(\.schedules).filter(\.makesBackups).map(\.name)).sorted()
        // Each entry may name its workflow, too, and all ids have to fit one question.
        let bound = Bound.backupPart.limited(to: min(node.configuration.tasksPerStep, Limits.partCount / 2))
        for part in lines.items.parts(within: bound, cost: { $0.entry.cost }) {
            try await retryingInStableView { (view) async throws(BackupFailure) in
                try await restoreItems(part, in: view, isForeign: options.isForeign, &report)
            }
        }
        let named = lines.items.count { $0.entry.restoredID != nil } + lines.skippedTasks
        report.known = max(0, named - report.tasks - report.workflows)
        return report
    }

    /// Many at a time, so that one view makes them. Those that change nothing are left out.
    ///
    /// - Returns: the changes that were made.
    private func applySettingsChanges(_ operations: [SettingsOperation]) async throws(BackupFailure)
        -> [SettingsOperation]
    {
        guard !operations.isEmpty else { return [] }
        guard let present = await currentSettings() else {
            throw .unavailable(await notReadyReason() ?? "cluster membership is changing; try again")
        }
        // Dropped: what is refused here is refused below, and told then.
        let needed = operations.filter { (try? present.applying($0, in: 0)) != present }
        for part in needed.parts(within: Bound(count: Limits.pendingChanges / 2, bytes: .max), cost: { _ in 0 }) {
            let outcomes = await withTaskGroup(of: SettingsOutcome.self) { group in
                for operation in part { group.addTask { [self] in await changeSettings(operation) } }
                return await group.reduce(into: []) { $0.append($1) }
            }
            for outcome in outcomes {
                switch outcome {
                case .applied: break
                case .rejected(let rejection): throw .rejected(rejection)
                case .unavailable(let reason), .unconfirmed(let reason): throw .unavailable(reason)
                }
            }
        }
        return needed
    }

    private func restoreItems(
        _ items: ArraySlice<BackupLines.Item>, in view: View, isForeign: Bool, _ report: inout RestoreReport
    ) async throws(BackupFailure) {
        let routes = try await targetLedgers(for: items, in: view, isForeign: isForeign)
        for ledger in view.ledgers {
            var entries: [BackupEntry] = []
            for (item, route) in zip(items, routes) where route == ledger.id {
                entries.append(try await storingLargeResult(item, in: ledger))
            }
            guard !entries.isEmpty else { continue }
            let request = LedgerRequest(ledger: ledger.id, view: view.number, elements: entries)
            switch try await callPrimary(of: ledger, .restore, request) {
            case .retryLater: throw .ledgerChanging(ledger)
            case .full:
                throw .full("\(ledger.primary.name) does not have enough memory or disk space for more tasks or keys")
            case .done(let counts):
                report.tasks += counts.tasks
                report.workflows += counts.workflows
                report.keys += counts.keys
                report.failed += counts.failed
            }
        }
    }

    /// For each item the ledger that is to get it; nil: it is passed over.
    private func targetLedgers(
        for items: ArraySlice<BackupLines.Item>, in view: View, isForeign: Bool
    ) async throws(BackupFailure) -> [LedgerID?] {
        let ids = Set(items.flatMap { [$0.entry.restoredID, $0.entry.position.id] }.compactMap(\.self)).sorted()
        var holders: [TaskID: LedgerID] = [:]
        var known: Set<TaskID> = []
        var possiblyEvicted: [LedgerID: Set<TaskID>] = [:]
        for ledger in ids.isEmpty ? [] : view.ledgers {
            let responses = try await requestFromPrimary(
                ledger, .recognize, LedgerRequest(ledger: ledger.id, view: view.number, elements: ids))
            guard responses.count == ids.count else { throw .ledgerChanging(ledger) }
            for (id, response) in zip(ids, responses) {
                if response == .present { holders[id] = ledger.id }
                if response == .present || response == .evicted { known.insert(id) }
                if response == .possiblyEvicted { possiblyEvicted[ledger.id, default: []].insert(id) }
            }
        }
        return items.map { item in
            if let id = item.entry.restoredID, !known.insert(id).inserted { return nil }
            guard let shard = item.entry.shard else { return item.entry.position.id.flatMap { holders[$0] } }
            guard let id = item.entry.restoredID else { return view.home(of: shard)?.id }
            // Two clusters both have a ledger 1, so its word counts only in the cluster that made the backup.
            if item.cluster == view.cluster, !isForeign,
                possiblyEvicted[item.ledger]?.contains(id) == true || view.hasDrained(item.ledger)
            {
                return nil
            }
            holders[id] = view.home(of: shard)?.id
            return holders[id]
        }
    }

    /// The nodes that kept a large result are not those of this cluster.
    private func storingLargeResult(
        _ item: BackupLines.Item, in ledger: LedgerAssignment
    ) async throws(BackupFailure) -> BackupEntry {
        guard var record = item.entry.record, let (id, original) = record.detachedResult else { return item.entry }
        var detached = original
        if let bytes = item.result {
            let attempt = AttemptID(ledger: ledger.id, id: id.task, token: id.token)
            guard let stored = await storeLargeResult(Array(bytes), of: attempt) else {
                throw .full("no node has enough disk space for the result of task \(id.task)")
            }
            detached = stored
        } else {
            // A node that does not have it: clients are told `result_lost`.
            detached.holders = [ledger.primary]
        }
        record.result = .detached(detached)
        switch item.entry {
        case .task: return .task(record)
        case .step: return .step(record)
        case .key, .workflowHeader, .workflowTrailer: return item.entry
        }
    }
}

extension View {
    /// Whether a ledger was deleted since all its tasks had ended. One that was lost may be missing from a full list of losses.
    fileprivate func hasDrained(_ id: LedgerID) -> Bool {
        ledger(id) == nil && id < nextLedger && losses.count < Limits.lostLedgers
            && !losses.contains { $0.ledger == id }
    }
}

extension BackupEntry {
    /// Of the task or the workflow that it brings.
    fileprivate var restoredID: TaskID? { if case .workflowTrailer = self { nil } else { record?.id } }

    /// The queues in which something may start because of it.
    fileprivate var queues: [String] {
        guard let record else { return [] }
        var queues = [record.spec.workflow?.compensation?.queue].compactMap(\.self)
        if record.spec.callbackURL != nil, !record.hasCallbackDelivery { queues.append(TaskSpec.deliveryQueue) }
        guard !record.status.isFinal else { return queues }
        guard case .root(let plan)? = record.spec.workflow?.role else { return queues + [record.spec.queue] }
        return queues + plan.callbacks.map(\.followUp.queue)
    }
}
