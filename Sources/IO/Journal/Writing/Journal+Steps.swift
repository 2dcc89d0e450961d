import ApusEventLoop
import ApusPrimitives

/// Chooses and performs the journal's next disk operation (step). `Journal+StepResults.swift` handles the results.
extension Journal {
    enum Step: Equatable {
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

    /// Schedules the next disk operation for the end of this event loop turn, so that all records appended during the
    /// turn are written as one group.
    func scheduleNextStep() {
        guard !isFlushScheduled, !isBusy else { return }
        isFlushScheduled = true
        scheduler.execute(in: .write) { [self] in performNextStepIfIdle() }
    }

    func performNextStepIfIdle() {
        isFlushScheduled = false
        guard !isBusy, failure == nil, lifecycle != .closed else { return }
        if let step = nextStep() {
            perform(step)
        } else if queue.isEmpty {
            writeWatermarkOrFinishClosing()
        } else if lifecycle == .closing {
            transitionToClosed()  // The disk is full, and closing cannot wait for space.
        }
    }

    // MARK: - Choosing the next step

    private func nextStep() -> Step? {
        if disk.needsTruncation, !deferredSteps.contains(.write) { return .truncate }
        if !wasLastStepRemoval || queue.isEmpty, let step = nextRemovalStep() { return step }
        if isPreparationDue, !deferredSteps.contains(.reserve) {
            return disk.isNextDirty ? .discard(disk.nextNumber) : .prepare(disk.nextNumber)
        }
        guard !disk.needsTruncation else { return nil }
        if let group = queue.first {
            guard !deferredSteps.contains(.write) else { return nil }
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

    private func nextRemovalStep() -> Step? {
        guard let oldest = disk.obsolete.first, !deferredSteps.contains(.remove) else { return nil }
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

    // MARK: - Performing a step

    private func perform(_ step: Step) {
        if case .remove = step { wasLastStepRemoval = true } else { wasLastStepRemoval = false }
        let startedAt = scheduler.now
        stepStartedAt = startedAt
        volume.perform(prepareFileOperations(for: step)) { [self] result in
            stepStartedAt = nil
            switch result {
            case .success: recordSuccess(of: step, duration: scheduler.now - startedAt)
            case .failure(let failure): retryOrFailJournal(after: step, failure: failure)
            }
            scheduleNextStep()
        }
    }

    private func prepareFileOperations(for step: Step) -> [FileOperation] {
        switch step {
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
                return performNextStepIfIdle()
            }
            if disk.isPadded, !deferredSteps.contains(.write) { perform(.truncate) } else { transitionToClosed() }
        } else if needsWatermark, watermarkTimer == nil {
            watermarkTimer = scheduler.schedule(after: Self.watermarkDelay) { [self] in
                watermarkTimer = nil
                guard queue.isEmpty, !isBusy, needsWatermark else { return performNextStepIfIdle() }
                enqueue(PendingGroup(.watermark, begunAt: scheduler.now))
                performNextStepIfIdle()
            }
        }
    }

    // MARK: - Timers

    func scheduleRetry(of steps: DeferredSteps) {
        deferredSteps.insert(steps)
        guard retryTimer == nil else { return }
        retryTimer = scheduler.schedule(after: Self.retryDelay) { [self] in
            retryTimer = nil
            deferredSteps = []
            performNextStepIfIdle()
        }
    }

    func scheduleSync() {
        guard case .interval(let interval) = settings.sync, syncTimer == nil else { return }
        syncTimer = scheduler.schedule(after: interval) { [self] in
            syncTimer = nil
            isSyncDue = disk.isUnsynced
            performNextStepIfIdle()
        }
    }
}
