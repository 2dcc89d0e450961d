import ApusEventLoop
import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusJournal

/// Crashes the machine at every file operation. Recovery must find all durable records, in order and without gaps, and
/// the journal must remain usable.
///
/// Each round yields to other tests, some of which are timing-sensitive.
@Suite(.serialized) struct CrashTortureTests {
    /// Runs the workload until the crash, and returns the volume and the workload's result at that point.
    private func runUntilCrash(
        _ workload: Workload, at operation: Int, _ fault: MemoryVolume.Fault
    ) throws -> (MemoryVolume, WorkloadResult) {
        let scheduler = VirtualScheduler()
        let volume = MemoryVolume(scheduler)
        volume.faults[operation] = fault
        let result = try workload.run(on: volume, scheduler, try RecoveryResult(volume))
        return (volume, result)
    }

    private func fileOperations(_ workload: Workload) throws -> [FileOperation] {
        let scheduler = VirtualScheduler()
        let volume = MemoryVolume(scheduler)
        try workload.run(on: volume, scheduler, try RecoveryResult(volume))
        return volume.log
    }

    /// Checks that a new process recovers the required records and can continue to append.
    private func recoverAndContinue(
        _ disk: MemoryVolume, _ scheduler: VirtualScheduler, after result: WorkloadResult, isDurable: Bool,
        _ policy: SyncPolicy
    ) throws {
        let found = try RecoveryResult(disk)
        guard found.recordCount <= result.appended, !isDurable || found.recordCount >= result.durable else {
            throw InvariantViolation(
                description:
                    "\(found.recordCount) records recovered, \(result.durable) durable, \(result.appended) appended")
        }
        // Recovered records must be durable, and a second recovery must find nothing to truncate.
        let again = try RecoveryResult(disk.afterCrash(.synced, scheduler))
        guard again.recordCount == found.recordCount, again.journal.truncation == nil else {
            throw InvariantViolation(
                description: "\(found.recordCount) records were replayed, followed by \(again.recordCount)")
        }
        let second = try Workload(policy: policy, turns: 3, seed: 99).run(on: disk, scheduler, found)
        let last = try RecoveryResult(disk.afterCrash(.synced, scheduler))
        guard last.recordCount == second.appended, second.closed == true else {
            throw InvariantViolation(
                description: "\(last.recordCount) of \(second.appended) records were recovered after a second restart")
        }
    }

    @Test(arguments: syncPolicies)
    func crashAtAnyOperationLosesNoDurableRecord(_ policy: SyncPolicy) async throws {
        let workload = Workload(policy: policy)
        let count = try fileOperations(workload).count
        #expect(count > 80)
        for operation in TestScale.sample(0..<count, every: 5) {
            for fault in [MemoryVolume.Fault.crashBefore, .crashAfter] {
                let (volume, result) = try runUntilCrash(workload, at: operation, fault)
                let survivals: [MemoryVolume.Survival] = [
                    .everything, .synced, .some(seed: UInt64(operation)), .some(seed: UInt64(operation + 1000)),
                ]
                for survival in survivals {
                    await Task.yield()
                    let scheduler = VirtualScheduler()
                    let isDurable = policy == .always || survival == .everything
                    do {
                        try recoverAndContinue(
                            volume.afterCrash(survival, scheduler), scheduler, after: result, isDurable: isDurable,
                            policy)
                    } catch {
                        Issue.record("operation \(operation), \(fault), \(survival), \(policy): \(error)")
                    }
                }
            }
        }
    }

    /// A write of a group or of a segment header may be torn at any byte.
    @Test(arguments: syncPolicies)
    func partialWriteOfAnyLengthIsTreatedAsTornTail(_ policy: SyncPolicy) async throws {
        let workload = Workload(policy: policy)
        for (operation, kind) in try fileOperations(workload).enumerated() {
            guard case .append(let file, let bytes) = kind else { continue }
            let (volume, result) = try runUntilCrash(workload, at: operation, .crashAfter)
            let length = volume.contents[file]?.count ?? 0
            for torn in TestScale.sample(length - bytes.count...length, every: 5) {
                await Task.yield()
                let disk = volume.afterCrash(.prefix(of: file, bytes: torn), VirtualScheduler())
                let context =
                    "operation \(operation), \(torn - length + bytes.count) of \(bytes.count) bytes, \(policy)"
                do {
                    let found = try RecoveryResult(disk)
                    guard found.recordCount >= result.durable else {
                        Issue.record("\(found.recordCount) records recovered, \(result.durable) durable: \(context)")
                        continue
                    }
                    let isHeader = bytes.count == SegmentHeader.bytes
                    let isWhole = torn == length || torn == length - bytes.count
                    let truncatedBytes = isHeader || isWhole ? nil : torn - (length - bytes.count)
                    if found.journal.truncation?.bytes != truncatedBytes {
                        Issue.record("unexpected truncation \(found.journal.truncation as Any): \(context)")
                    }
                } catch {
                    Issue.record("\(error): \(context)")
                }
            }
        }
    }

    /// Crashes the recovery at each of its own file operations.
    @Test func crashDuringRecoveryDoesNotChangeRecoveredRecords() async throws {
        var crashCount = 0
        for policy in syncPolicies {
            let workload = Workload(policy: policy)
            for operation in TestScale.sample(0..<(try fileOperations(workload).count), every: 5) {
                let (volume, result) = try runUntilCrash(workload, at: operation, .crashAfter)
                for survival in [MemoryVolume.Survival.everything, .some(seed: UInt64(operation))] {
                    await Task.yield()
                    let clean = volume.afterCrash(survival, VirtualScheduler())
                    let expected = try RecoveryResult(clean).recordCount
                    // Records that were written but not synced become durable only when recovery completes.
                    let durable = try RecoveryResult(volume.afterCrash(.synced, VirtualScheduler())).recordCount
                    if policy == .always { #expect(durable >= result.durable) }
                    for step in 0..<clean.log.count {
                        let disk = volume.afterCrash(survival, VirtualScheduler())
                        disk.faults[step] = step % 2 == 0 ? .crashBefore : .crashAfter
                        #expect(throws: SystemError.self) { try RecoveryResult(disk) }
                        for secondSurvival in [MemoryVolume.Survival.everything, .synced, .some(seed: UInt64(step))] {
                            await Task.yield()
                            let context =
                                "operation \(operation), step \(step), \(survival), \(secondSurvival), \(policy)"
                            do {
                                let found = try RecoveryResult(disk.afterCrash(secondSurvival, VirtualScheduler()))
                                let minimum =
                                    survival == .everything && secondSurvival != .everything ? durable : expected
                                if found.recordCount < minimum || found.recordCount > expected {
                                    Issue.record(
                                        "\(found.recordCount) records recovered, expected \(minimum) to \(expected): \(context)"
                                    )
                                }
                            } catch {
                                Issue.record("\(error): \(context)")
                            }
                            crashCount += 1
                        }
                    }
                }
            }
        }
        #expect(crashCount > (TestScale.isQuick ? 200 : 1000))
    }
}
