import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

extension GoldenSamples {
    /// The values of keys that apply across ledgers.
    static var keyClaimSamples: [GoldenSample] {
        let claim = KeyClaim(orderingKey: "o", unique: Uniqueness(key: "u", onRepeat: .append, size: 3))
        var (claiming, reserved) = (TaskSpec(type: "t"), TaskSpec(type: "t", orderingKey: "o"))
        claiming.keyClaim = claim
        reserved.reservation = Reservation(task: id, run: 2, mayMerge: false, mayOvertake: true)
        var record = TaskRecord(Acceptance(id: id, spec: claiming, enqueuedAt: .zero, due: nil, expires: nil))
        record.claimState = .merged(into: id)
        var change = Amendment()
        (change.claimState, change.mergedRequests, change.ordinal) = (.granted, 3, 300)
        change.grantedAt = at
        let entries = [LedgerEvent.restored(record), .amended(id, change)].enumerated().map {
            LedgerEntry(position: LogPosition(term: Term(2), sequence: UInt64($0) + 1), event: $1)
        }
        let release = KeyRelease(claim: claim, status: ClaimantStatus(task: id, run: 1, phase: .abandoned))

        var report = KeyReport()
        (report.view, report.number, report.completeLedgers) = (7, 2, [LedgerID(1)])
        report.obstacles = StartObstacles(ledgers: [LedgerID(2)], types: ["b"])
        report.usages = [
            KeyUsage(
                key: LimitedKey(queue: "q", name: "k"), ledger: LedgerID(1), running: 3, credits: 2, starts: 1,
                backlogs: [KeyUsage.Backlog(type: "t", count: 9, ranks: [Instant(nanoseconds: 4)])])
        ]
        var settings = ClusterSettings()
        settings.idempotencyScopeChanges = ["q": at]
        var (step, compensation) = (TaskSpec(type: "t"), followUp)
        (compensation.fairnessKey, compensation.orderingKey) = ("f", "o")
        step.workflow = WorkflowPart(workflow: id, ref: "r", role: .step, compensation: compensation)
        return [
            GoldenSample(
                "compensation-keys", step, { $0.writeTaskSpec($1) },
                { reader throws(WireError) in try reader.readTaskSpec() }),
            GoldenSample(
                "scope-settings", settings, { $0.writeClusterSettings($1) },
                { reader throws(WireError) in try reader.readClusterSettings() }),
            GoldenSample(
                "scope-change",
                SettingsChange(id: 1, view: 2, operation: .idempotencyScopeChange(queues: ["q"], at: at)),
                { $0.writeSettingsChange($1) }, { reader throws(WireError) in try reader.readSettingsChange() }),
            GoldenSample(
                "claim-entries", JournalRecord.entries(LedgerID(1), .held, entries, committed: 0),
                { $0.writeJournalRecord($1) }, { reader throws(WireError) in try reader.readJournalRecord() }),
            GoldenSample(
                "claim-request", ClaimRequest(home: LedgerID(1), releases: [release], reservations: [reserved]),
                { $0.writeClaimRequest($1) }, { reader throws(WireError) in try reader.readClaimRequest() }),
            GoldenSample(
                "key-report", report, { $0.writeKeyReport($1) },
                { reader throws(WireError) in try reader.readKeyReport() }),
        ]
    }
}
