import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Restores the lines of a backup.
///
/// First, every ledger reports which of the tasks it already has. Each remaining task is then sent to the ledger that
/// is responsible for the task's shard. Both steps must happen in the same view. If two requests contain the same task,
/// they therefore either send it to the same ledger, or the later request finds it already restored. No task is
/// restored twice.
extension NodeBackupService {
    func restoreBackup(_ bytes: [UInt8], _ options: RestoreOptions) async throws(BackupFailure) -> ImportSummaryDocument
    {
        let lines = try BackupLines(bytes, unixEpoch: epoch)
        let settings = options.keepsSettings ? [] : lines.settings
        var report = ImportSummaryDocument.empty
        if options.pausesQueues {
            report.paused = Set(settings.flatMap(\.queues) + lines.items.flatMap(\.entry.queues)).indexSorted()
            _ = try await applySettingsChanges(report.paused.map { .queue($0, [.isPaused(true)]) })
        }
        let now = Timestamp(milliseconds: min(max(node.timestamp.milliseconds, 0), Limits.lastMillisecond))
        // Keep queues paused that were paused after the backup was made, perhaps because of the incident that led to
        // the restore.
        let stillPaused = settings.filter {
            $0.resumesQueue && node.view?.settings.queueSettings(named: $0.name).isPaused == true
        }
        .map(\.name)
        let newGeneration =
            lines.cluster == node.view?.cluster.description
            ? await node.queue.makeLeaseGeneration().rawValue : nil
        func operationToRestore(_ setting: BackupSetting) -> SettingsOperation {
            setting.operationForRestore(
                into: node.settings, generationOfDeletedQueue: newGeneration,
                pausingQueue: options.pausesQueues || stillPaused.contains(setting.name), at: now)
        }
        var changed: [SettingsOperation] = []
        for setting in settings where setting.kind == "app" {
            changed += try await applySettingsChanges([operationToRestore(setting)])
        }
        changed += try await applySettingsChanges(settings.filter { $0.kind != "app" }.map(operationToRestore))
        try await recordIdempotencyScopeChanges(for: lines.items, at: now)
        report.settings = changed.count
        report.changed = changed.compactMap { BackupSetting($0) }.map { "\($0.kind) \($0.name)" }
        report.stillPaused = options.pausesQueues ? [] : stillPaused
        report.backupSchedules = Set(settings.flatMap(\.schedules).filter(\.makesBackups).map(\.name)).indexSorted()
        // Limit each batch to half of `Limits.partCount` entries. All IDs of a batch must fit in one request, and an
        // entry can contribute two IDs: its own and its workflow's. A message can likewise add an entry for its key.
        let bound = Bound.backupPart.limited(toCount: min(node.configuration.tasksPerSlice, Limits.partCount / 2))
        for part in lines.items.splitIntoBatches(within: bound, byteSize: { $0.entry.cost }) {
            try await withLatestViewRetrying { (view) async throws(BackupFailure) in
                try await restoreEntries(part, in: view, isFromOtherCluster: options.isForeign, updating: &report)
            }
        }
        let named = lines.items.count { $0.entry.restoredID != nil && !$0.entry.isReservation } + lines.skippedTasks
        report.known = max(0, named - report.tasks - report.workflows)
        return report
    }

    /// Lets submissions find restored idempotency keys that were bound under another `per_key` setting than the current
    /// one. See `IdempotencyScopes.swift`.
    private func recordIdempotencyScopeChanges(for items: [BackupLines.Item], at now: Timestamp)
        async throws(BackupFailure)
    {
        guard let settings = node.settings else { return }
        let limited = settings.queuesWithKeyLimits
        let scopes = items.compactMap(\.entry.idempotencyKeyName).map(\.orderingKey)
        var queues = Set(scopes.compactMap { $0.flatMap(LimitedKey.queue(ofHomeKey:)) }).subtracting(limited)
        // A cluster-wide key does not name its queue.
        if scopes.contains(nil) { queues.formUnion(limited) }
        // A recent change covers this one, so a long restore does not change the view for every request.
        queues = queues.filter { !settings.hasIdempotencyScopeChanged(ofQueue: $0, since: now) }
        guard !queues.isEmpty else { return }
        let names = Array(queues.indexSorted().prefix(Limits.configuredQueues))
        _ = try await applySettingsChanges([.idempotencyScopeChange(queues: names, at: now)])
    }

    /// Applies changes to the cluster settings, skipping those that would have no effect. The changes are sent
    /// concurrently in batches, so that a single view change can carry many of them.
    ///
    /// - Returns: The operations that were applied.
    private func applySettingsChanges(_ operations: [SettingsOperation]) async throws(BackupFailure)
        -> [SettingsOperation]
    {
        guard !operations.isEmpty else { return [] }
        guard let present = await node.settingsService.currentSettings() else {
            throw .unavailable(await node.healthService.notReadyReason() ?? "cluster membership is changing; try again")
        }
        // Dropped: the error for an invalid operation, because applying the operation below throws it again.
        let needed = operations.filter { (try? present.applying($0, forViewNumber: 0)) != present }
        for part in needed.splitIntoBatches(
            within: Bound(count: Limits.pendingChanges / 2, bytes: .max), byteSize: { _ in 0 })
        {
            let outcomes = await withTaskGroup(of: SettingsOutcome.self) { group in
                for operation in part {
                    group.addTask { [self] in await node.settingsService.changeSettings(operation) }
                }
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

    private func restoreEntries(
        _ items: ArraySlice<BackupLines.Item>, in view: View, isFromOtherCluster: Bool,
        updating report: inout ImportSummaryDocument
    ) async throws(BackupFailure) {
        var items = items
        // A queue that existed before the restore, or was deleted since the backup, has another generation.
        var keys: [TaskID: KeyBinding] = [:]
        for index in items.indices {
            guard case .task(let record) = items[index].entry,
                let key = view.settings.newIdempotencyKey(forRestoredMessage: record),
                let (message, binding) = record.replacingIdempotencyKey(with: key)
            else { continue }
            (items[index].entry, keys[message.id]) = (.task(message), binding)
        }
        let routes = try await targetLedgers(for: items, in: view, isFromOtherCluster: isFromOtherCluster)
        for ledger in view.ledgers {
            var entries: [BackupEntry] = []
            for (item, route) in zip(items, routes) where route == ledger.id {
                if let binding = item.entry.restoredID.flatMap({ keys[$0] }) { entries.append(.key(binding)) }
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
        for items: ArraySlice<BackupLines.Item>, in view: View, isFromOtherCluster: Bool
    ) async throws(BackupFailure) -> [LedgerID?] {
        let ids = Set(items.flatMap { [$0.entry.restoredID, $0.entry.position.id] }.compactMap(\.self)).indexSorted()
        var holders: [TaskID: LedgerID] = [:]
        var known: Set<TaskID> = []
        var possiblyEvicted: [LedgerID: Set<TaskID>] = [:]
        for ledger in ids.isEmpty ? [] : view.ledgers {
            let responses = try await callPrimaryRequiringReply(
                of: ledger, .recognize, LedgerRequest(ledger: ledger.id, view: view.number, elements: ids))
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
            // Do not restore a task that may have finished since the backup and then been removed from its ledger. This
            // can be checked only in the cluster that made the backup, because ledger IDs are unique only within a
            // cluster. A released reservation leaves no trace, so it is restored only if its ledger was lost.
            if item.cluster == view.cluster, !isFromOtherCluster,
                possiblyEvicted[item.ledger]?.contains(id) == true || view.wasLedgerDeletedAfterDraining(item.ledger)
                    || item.entry.isReservation && view.hasIntactLedger(item.ledger)
            {
                return nil
            }
            holders[id] = view.homeLedger(of: shard)?.id
            return holders[id]
        }
    }

    /// Stores a task's large result on nodes of this cluster, and returns the entry updated to name those nodes. The
    /// nodes named in the backup belong to the exporting cluster.
    private func storeLargeResult(
        of item: BackupLines.Item, in ledger: LedgerAssignment
    ) async throws(BackupFailure) -> BackupEntry {
        guard var record = item.entry.record, let (id, original) = record.detachedResult else { return item.entry }
        var detached = original
        if let bytes = item.result {
            let attempt = AttemptID(ledger: ledger.id, id: id.task, token: id.token)
            guard let stored = await node.largeResults.storeLargeResult(Array(bytes), of: attempt) else {
                throw .full("no node has enough disk space for the result of task \(id.task)")
            }
            detached = stored
        } else {
            // The backup does not contain the large result. List the ledger's primary as the result's holder, although
            // it has no copy, so that a client that reads the result gets the error `result_lost`.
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
    fileprivate func hasIntactLedger(_ id: LedgerID) -> Bool {
        ledger(id) != nil && !losses.contains { $0.ledger == id }
    }

    /// Returns whether the ledger was deleted normally after all its tasks had finished, as opposed to being lost in a
    /// failure. Returns false if the view's list of lost ledgers is full, because a lost ledger could then be missing
    /// from that list.
    fileprivate func wasLedgerDeletedAfterDraining(_ id: LedgerID) -> Bool {
        ledger(id) == nil && id < nextLedger && losses.count < Limits.lostLedgers
            && !losses.contains { $0.ledger == id }
    }
}

extension BackupEntry {
    /// The ID of the task or workflow that this entry restores. Nil for an idempotency key and for a workflow's end
    /// marker.
    fileprivate var restoredID: TaskID? { if case .workflowTrailer = self { nil } else { record?.id } }

    fileprivate var idempotencyKeyName: KeyName? { if case .key(let binding) = self { binding.name } else { nil } }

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
