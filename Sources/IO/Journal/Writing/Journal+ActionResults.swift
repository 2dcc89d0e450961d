import ApusEventLoop
import ApusPrimitives
import Glibc

/// Handles the success or failure of each disk action that the journal performs.
extension Journal {
    func recordSuccess(of action: Action, duration: Duration) {
        switch action {
        case .truncate:
            disk.needsTruncation = false
            disk.isPadded = false
            disk.isReserved = false
            recordCompletedSync(duration: duration)
            // Decide where a write that ran out of disk space continues. If the next segment has already been created,
            // write there, because its disk space is reserved. Otherwise retry later, when space may have been freed.
            if disk.prepared != nil, disk.end.offset > SegmentHeader.bytes {
                disk.isExhausted = true
            } else {
                scheduleRetry(of: .write)
            }
        case .remove:
            disk.obsolete.removeFirst()
            deferredActions = []  // Space was freed, so retry the deferred actions now.
        case .discard: disk.isNextDirty = false
        case .prepare(let number):
            disk.prepared = number
            modifyDiskFullState { $0.blocksNextSegment = false }
        case .write(let isSynced): completeWrittenGroup(isSynced: isSynced, duration: duration)
        case .sync: recordCompletedSync(duration: duration)
        }
    }

    private func completeWrittenGroup(isSynced: Bool, duration: Duration) {
        let group = queue.removeFirst()
        isFirstFinalized = false
        bufferedBytes -= group.bytes.count
        waiters -= group.completions.count
        if group.kind == .snapshotBegin { recordBeginMarkerWritten(ofSnapshot: group.snapshot) }
        disk.watermark = disk.durable
        let start = disk.end
        disk.growActiveSegment(by: group.bytes.count)
        if group.kind != .watermark { disk.contentEnd = disk.end }
        counters.bytes += UInt64(group.bytes.count)
        counters.groups += group.kind == .records ? 1 : 0
        counters.records += UInt64(group.count)
        snapshots.bytesSinceLast += group.bytes.count
        if isSynced {
            recordCompletedSync(duration: duration)
        } else {
            disk.isUnsynced = true
            scheduleSync()
        }
        if group.kind == .snapshotEnd { completeDurableSnapshot(number: group.snapshot) }
        modifyDiskFullState { $0.blocksNextGroup = false }
        for (offset, onWritten) in group.recordObservers {
            onWritten(JournalPosition(segment: start.segment, offset: start.offset + offset))
        }
        for completion in group.completions { completion(true) }
    }

    private func recordCompletedSync(duration: Duration) {
        disk.durable = disk.end
        disk.isUnsynced = false
        isSyncDue = false
        syncTimer?.cancel()
        syncTimer = nil
        counters.syncs += 1
        (counters.lastSync, counters.lastSyncTime) = (scheduler.now, duration)
        counters.maxSyncTime = max(counters.maxSyncTime, duration)
        counters.averageSyncTime = counters.syncs == 1 ? duration : (counters.averageSyncTime * 7 + duration) / 8
        counters.syncTimes.add(duration)
    }

    func retryOrFailJournal(after action: Action, failure: FileFailure) {
        let error = failure.error
        let isOutOfSpace = error.code == ENOSPC || error.code == EDQUOT
        // A failed sync leaves all unsynced data in an unknown state. The journal can retry only if it still holds all
        // of that data in memory.
        let isRecoverable = isOutOfSpace && (failure.index == 0 || !disk.isUnsynced)
        switch action {
        case .truncate:
            guard isRecoverable else { return failAndClose(with: error) }
            scheduleRetry(of: .write)
        case .remove, .discard:
            if failure.index == 0, error.code == ENOENT { return recordSuccess(of: action, duration: .zero) }
            guard isOutOfSpace else { return failAndClose(with: error) }
            scheduleRetry(of: action.isRemoval ? .remove : .reserve)
        case .prepare:
            let alreadyExists = failure.index == 0 && error.code == EEXIST
            guard isOutOfSpace || alreadyExists else { return failAndClose(with: error) }
            disk.isNextDirty = failure.index > 0 || alreadyExists
            scheduleRetry(of: .reserve)
            if isOutOfSpace { modifyDiskFullState(error: error) { $0.blocksNextSegment = true } }
        case .write:
            guard isRecoverable else { return failAndClose(with: error) }
            isFirstFinalized = false
            disk.needsTruncation = true
            modifyDiskFullState(error: error) { $0.blocksNextGroup = true }
        case .sync: return failAndClose(with: error)
        }
        if isOutOfSpace { counters.outOfSpaceErrors += 1 }
    }

    private func modifyDiskFullState(error: SystemError? = nil, _ change: (inout Shortage) -> Void) {
        let before = shortage.isFull
        change(&shortage)
        guard shortage.isFull != before else { return }
        if shortage.isFull, let error { observe(.full(error)) } else { observe(.spaceAvailable) }
    }

    private func failAndClose(with error: SystemError) {
        failure = error
        observe(.failed(error))
        transitionToClosed()
    }

    /// Stops all writing after a failure or a close, and notifies every waiter whether its data is durable.
    func transitionToClosed() {
        lifecycle = .closed
        for timer in [retryTimer, syncTimer, watermarkTimer] { timer?.cancel() }
        let isDurable = failure == nil && queue.allSatisfy { $0.kind == .watermark }
        let waiting = queue.flatMap(\.completions) + closeCompletions
        queue = []
        bufferedBytes = 0
        waiters = 0
        closeCompletions = []
        snapshots.current = nil
        for completion in waiting { completion(isDurable) }
    }
}

extension Journal.Action {
    fileprivate var isRemoval: Bool { if case .remove = self { true } else { false } }
}
