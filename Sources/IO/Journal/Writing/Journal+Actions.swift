import ApusEventLoop
import ApusPrimitives

/// Chooses and performs the journal's next disk action. `Journal+ActionResults.swift` handles the results.
extension Journal {
    enum Action: Equatable {
        case truncate
        case remove(UInt64, isLast: Bool)
        /// Removes the file left by a failed attempt to prepare a segment.
        case discard(UInt64)
        case prepare(UInt64)
        case write(syncing: Bool)
        case sync
    }

    func enqueue(_ group: PendingGroup) {
        queue.append(group)
        bufferedBytes += group.bytes.count
    }

    /// Schedules the next action for the end of this event loop turn, so that all records appended during the
    /// turn are written as one group.
    func scheduleNextAction() {
        guard !isFlushScheduled, !isBusy else { return }
        isFlushScheduled = true
        scheduler.execute(in: .write) { [self] in performNextActionIfIdle() }
    }

    func performNextActionIfIdle() {
        isFlushScheduled = false
        guard !isBusy, failure == nil, lifecycle != .closed else { return }
        if let action = nextAction() {
            perform(action)
        } else if queue.isEmpty {
            writeWatermarkOrFinishClosing()
        } else if lifecycle == .closing {
            transitionToClosed()  // The disk is full, and closing cannot wait for space.
        }
    }

    // MARK: - Choosing the next action

    private func nextAction() -> Action? {
        if disk.needsTruncation, !deferredActions.contains(.write) { return .truncate }
        if !wasLastActionRemoval || queue.isEmpty, let action = nextRemovalAction() { return action }
        if isPreparationDue, !deferredActions.contains(.reserve) {
            return disk.isNextDirty ? .discard(disk.nextNumber) : .prepare(disk.nextNumber)
        }
        guard !disk.needsTruncation else { return nil }
        if let group = queue.first {
            guard !deferredActions.contains(.write) else { return nil }
            if needsNextSegment(for: group) {
                guard disk.prepared != nil else { return nil }
                if disk.isUnsynced { return .sync }
                if disk.isPadded { return .truncate }
                disk.activatePreparedSegment()
            }
            return .write(syncing: requiresSync(afterWriting: group))
        }
        if disk.isUnsynced, isSyncDue || lifecycle == .closing { return .sync }
        return nil
    }

    private func nextRemovalAction() -> Action? {
        guard let oldest = disk.obsolete.first, !deferredActions.contains(.remove) else { return nil }
        return .remove(oldest.number, isLast: disk.obsolete.count == 1)
    }

    private var isPreparationDue: Bool {
        guard disk.prepared == nil else { return false }
        if queue.first.map(needsNextSegment) ?? false { return true }
        guard lifecycle == .open else { return false }
        guard let activeSegment = disk.activeSegment, disk.isReserved else { return true }
        return activeSegment.bytes >= settings.segmentBytes / 2
    }

    private func needsNextSegment(for group: PendingGroup) -> Bool {
        guard let activeSegment = disk.activeSegment else { return true }
        guard activeSegment.bytes > SegmentHeader.bytes else { return false }
        return disk.isExhausted || activeSegment.bytes + group.bytes.count > settings.segmentBytes
            || (group.kind == .snapshotBegin && disk.prepared != nil)
    }

    private func requiresSync(afterWriting group: PendingGroup) -> Bool {
        settings.sync == .always || isSyncDue || lifecycle == .closing || group.kind == .snapshotEnd
    }

    // MARK: - Performing an action

    private func perform(_ action: Action) {
        if case .remove = action { wasLastActionRemoval = true } else { wasLastActionRemoval = false }
        let startedAt = scheduler.now
        actionStartedAt = startedAt
        volume.perform(prepareFileOperations(for: action)) { [self] result in
            actionStartedAt = nil
            switch result {
            case .success: recordSuccess(of: action, duration: scheduler.now - startedAt)
            case .failure(let failure): retryOrFailJournal(after: action, failure: failure)
            }
            scheduleNextAction()
        }
    }

    private func prepareFileOperations(for action: Action) -> [FileOperation] {
        switch action {
        case .truncate: return [.truncate(disk.activeSegmentName, to: disk.end.offset), .sync(disk.activeSegmentName)]
        case .remove(let number, let isLast):
            return [.remove(SegmentName.fileName(for: number))] + (isLast ? [.syncDirectory] : [])
        case .discard(let number): return [.remove(SegmentName.fileName(for: number)), .syncDirectory]
        case .prepare(let number):
            let name = SegmentName.fileName(for: number)
            let header = SegmentHeader(
                owner: disk.owner, number: number, createdAt: scheduler.microsecondsSince1970)
            // A record may be larger than a segment. It then gets a segment of its own.
            let reservedBytes = max(settings.segmentBytes, SegmentHeader.bytes + (queue.first?.bytes.count ?? 0))
            return [
                .create(name, reserving: reservedBytes), .append(name, header.encoded()), .sync(name), .syncDirectory,
            ]
        case .write(let isSynced):
            isFirstFinalized = true
            queue[0].fillInHeader(
                syncedUpTo: disk.durable, writtenAt: timestampOfGroup(withAge: scheduler.now - queue[0].begunAt),
                store: disk.owner.store, at: disk.end)
            let name = disk.activeSegmentName
            guard isSynced else { return [.append(name, queue[0].bytes)] }
            let operations: [FileOperation] = [.append(name, queue[0].bytes), .sync(name)]
            // Do not pad on a full disk, where the padding itself may not fit.
            guard settings.sync == .always, !disk.isPadded, !isFull else { return operations }
            disk.isPadded = true
            return operations + [.pad(name, upTo: settings.segmentBytes)]
        case .sync: return [.sync(disk.activeSegmentName)]
        }
    }

    // MARK: - Idle

    /// Whether the journal needs to write an empty group to record how far it has synced. True if all data is synced,
    /// but no group header on disk records that yet.
    private var needsWatermark: Bool { !disk.isUnsynced && disk.watermark < disk.contentEnd }

    private func writeWatermarkOrFinishClosing() {
        if lifecycle == .closing {
            guard !needsWatermark else {
                enqueue(PendingGroup(.watermark, begunAt: scheduler.now))
                return performNextActionIfIdle()
            }
            if disk.isPadded, !deferredActions.contains(.write) { perform(.truncate) } else { transitionToClosed() }
        } else if needsWatermark, watermarkTimer == nil {
            watermarkTimer = scheduler.schedule(after: Self.watermarkDelay) { [self] in
                watermarkTimer = nil
                guard queue.isEmpty, !isBusy, needsWatermark else { return performNextActionIfIdle() }
                enqueue(PendingGroup(.watermark, begunAt: scheduler.now))
                performNextActionIfIdle()
            }
        }
    }

    // MARK: - Timers

    func scheduleRetry(of actions: DeferredActions) {
        deferredActions.insert(actions)
        guard retryTimer == nil else { return }
        retryTimer = scheduler.schedule(after: Self.retryDelay) { [self] in
            retryTimer = nil
            deferredActions = []
            performNextActionIfIdle()
        }
    }

    func scheduleSync() {
        guard case .interval(let interval) = settings.sync, syncTimer == nil else { return }
        syncTimer = scheduler.schedule(after: interval) { [self] in
            syncTimer = nil
            isSyncDue = disk.isUnsynced
            performNextActionIfIdle()
        }
    }
}
