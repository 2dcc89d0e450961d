import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Restores the lines of a backup.
///
/// All ledgers of one view report which of the tasks they already know. The other tasks are sent to the homes of their
/// shards, like the tasks of a lost ledger, and are accepted only in that same view. Two requests with the same task
/// therefore either reach the same home, or the later request finds the task of the earlier one, so no task is restored
/// twice.
extension NodeBackupService {
    func restoreBackup(_ bytes: [UInt8], _ options: RestoreOptions) async throws(BackupFailure) -> RestoreReport {
        let lines = try BackupLines(bytes, epoch: epoch)
        let settings = options.keepsSettings ? [] : lines.settings
        var report = RestoreReport()
        // Check the members' versions for settings too, because newer kinds of settings need the same support.
        if !settings.isEmpty || !lines.items.isEmpty {
            try await retryingInStableView { (view) async throws(BackupFailure) in
                try await requireBackupSupport(in: view)
            }
        }
        // Nodes of Apus 1.1 cannot read the ledger entry `restored`, whichever features its task uses.
        if !lines.items.isEmpty || settings.contains(where: \.needsNewFeatureLevel) {
            switch await settingsService.raiseFeatureLevel() {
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
        func restoreOperation(for setting: BackupSetting) -> SettingsOperation {
            setting.restoreOperation(pausing: options.pausesQueues || stillPaused.contains(setting.name), at: now)
        }
        var changed: [SettingsOperation] = []
        for setting in settings where setting.kind == "app" {
            changed += try await applySettingsChanges([restoreOperation(for: setting)])
        }
        changed += try await applySettingsChanges(settings.filter { $0.kind != "app" }.map(restoreOperation))
        report.settings = changed.count
        report.changed = changed.compactMap { BackupSetting($0) }.map { "\($0.kind) \($0.name)" }
        report.stillPaused = options.pausesQueues ? [] : stillPaused
        report.backupSchedules = Set(settings.flatMap(\.schedules).filter(\.makesBackups).map(\.name)).sorted()
        // Use half the limit, because each entry may also refer to its workflow, and all IDs must fit in one request.
        let bound = Bound.backupPart.limited(to: min(node.configuration.tasksPerStep, Limits.partCount / 2))
        for part in lines.items.splitIntoBatches(within: bound, cost: { $0.entry.cost }) {
            try await retryingInStableView { (view) async throws(BackupFailure) in
                try await restoreItems(part, in: view, isForeign: options.isForeign, &report)
            }
        }
        let named = lines.items.count { $0.entry.restoredID != nil } + lines.skippedTasks
        report.known = max(0, named - report.tasks - report.workflows)
        return report
    }

    /// Applies settings operations in concurrent batches, so that one view can include many of them. Skips operations
    /// that change nothing.
    ///
    /// - Returns: the operations that were applied.
    private func applySettingsChanges(_ operations: [SettingsOperation]) async throws(BackupFailure)
        -> [SettingsOperation]
    {
        guard !operations.isEmpty else { return [] }
        guard let present = await settingsService.currentSettings() else {
            throw .unavailable(await healthService.notReadyReason() ?? "cluster membership is changing; try again")
        }
        // Dropped: an operation that fails here is also rejected below, where the error is reported.
        let needed = operations.filter { (try? present.applying($0, in: 0)) != present }
        for part in needed.splitIntoBatches(
            within: Bound(count: Limits.pendingChanges / 2, bytes: .max), cost: { _ in 0 })
        {
            let outcomes = await withTaskGroup(of: SettingsOutcome.self) { group in
                for operation in part { group.addTask { [self] in await settingsService.changeSettings(operation) } }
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
                entries.append(try await storeLargeResult(of: item, in: ledger))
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

    /// Returns the ledger into which to restore each item, or nil for an item that is skipped.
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
            guard let id = item.entry.restoredID else { return view.homeLedger(of: shard)?.id }
            // Ledger IDs are unique only within a cluster, so a ledger's eviction history applies only in the cluster
            // that made the backup.
            if item.cluster == view.cluster, !isForeign,
                possiblyEvicted[item.ledger]?.contains(id) == true || view.wasLedgerDeletedAfterDraining(item.ledger)
            {
                return nil
            }
            holders[id] = view.homeLedger(of: shard)?.id
            return holders[id]
        }
    }

    /// Stores an item's large result in this cluster, and returns the entry with the new holders. The original holders
    /// belong to the exporting cluster.
    private func storeLargeResult(
        of item: BackupLines.Item, in ledger: LedgerAssignment
    ) async throws(BackupFailure) -> BackupEntry {
        guard var record = item.entry.record, let (id, original) = record.detachedResult else { return item.entry }
        var detached = original
        if let bytes = item.result {
            let attempt = AttemptID(ledger: ledger.id, id: id.task, token: id.token)
            guard let stored = await largeResults.storeLargeResult(Array(bytes), of: attempt) else {
                throw .full("no node has enough disk space for the result of task \(id.task)")
            }
            detached = stored
        } else {
            // The backup lacks the result. Naming a holder that does not have it makes clients see `result_lost`.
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
    /// Returns whether a ledger was deleted because all its tasks had finished. Returns false if the list of lost
    /// ledgers is full, because a lost ledger may then be missing from the list.
    fileprivate func wasLedgerDeletedAfterDraining(_ id: LedgerID) -> Bool {
        ledger(id) == nil && id < nextLedger && losses.count < Limits.lostLedgers
            && !losses.contains { $0.ledger == id }
    }
}

extension BackupEntry {
    /// The ID of the task or workflow that this entry restores. Nil for keys and for the end of a workflow.
    fileprivate var restoredID: TaskID? { if case .workflowTrailer = self { nil } else { record?.id } }

    /// The queues in which restoring this entry may start tasks.
    fileprivate var queues: [String] {
        guard let record else { return [] }
        var queues = [record.spec.workflow?.compensation?.queue].compactMap(\.self)
        if record.spec.callbackURL != nil, !record.hasCallbackDelivery { queues.append(TaskSpec.deliveryQueue) }
        guard !record.status.isFinal else { return queues }
        guard case .root(let plan)? = record.spec.workflow?.role else { return queues + [record.spec.queue] }
        return queues + plan.callbacks.map(\.followUp.queue)
    }
}
