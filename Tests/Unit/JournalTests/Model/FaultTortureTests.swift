import ApusEventLoop
import ApusPrimitives
import Glibc
import Testing

@testable import ApusJournal

/// Injects I/O errors and disk-full errors into every file operation.
///
/// Each round yields to other tests, some of which are timing-sensitive.
@Suite(.serialized) struct FaultTortureTests {
    private func fileOperations(_ workload: Workload) throws -> [FileOperation] {
        let scheduler = VirtualScheduler()
        let volume = MemoryVolume(scheduler)
        try workload.run(on: volume, scheduler, try RecoveryResult(volume))
        return volume.log
    }

    private func isSync(_ operation: FileOperation) -> Bool { if case .sync = operation { true } else { false } }

    /// Returns the numbers of bytes that a failed append may leave in the file.
    private func partialWriteLengths(_ operation: FileOperation) -> [Int] {
        guard case .append(_, let bytes) = operation else { return [0] }
        return [0, 1, GroupCodec.headerBytes, bytes.count / 2, bytes.count - 1, bytes.count]
    }

    @Test(arguments: syncPolicies)
    func ioErrorStopsJournalPermanently(_ policy: SyncPolicy) async throws {
        let workload = Workload(policy: policy)
        for (number, operation) in try fileOperations(workload).enumerated() {
            for kept in partialWriteLengths(operation) {
                await Task.yield()
                let scheduler = VirtualScheduler()
                let volume = MemoryVolume(scheduler)
                volume.faults[number] = .error(EIO, keeping: kept)
                let context = "operation \(number), \(kept) bytes kept, \(policy)"
                do {
                    let result = try workload.run(on: volume, scheduler, try RecoveryResult(volume))
                    #expect(result.failures.map(\.code) == [EIO], "\(context)")
                    #expect(result.closed == false, "\(context)")
                    #expect(volume.log.count == number + 1, "an operation ran after the error: \(context)")
                    for survival in [MemoryVolume.Survival.everything, .synced, .some(seed: UInt64(number))] {
                        let found = try RecoveryResult(volume.afterCrash(survival, scheduler))
                        guard policy == .always || survival == .everything else { continue }
                        #expect(found.recordCount >= result.durable, "\(survival), \(context)")
                    }
                } catch {
                    Issue.record("\(error): \(context)")
                }
            }
        }
    }

    /// The journal recovers from a temporarily full disk by itself and loses nothing. It stops only if a sync fails for
    /// bytes that are no longer in memory.
    @Test(arguments: syncPolicies, [1, 2, 3, 7])
    func journalResumesAfterTemporaryDiskFull(_ policy: SyncPolicy, length: Int) async throws {
        let workload = Workload(policy: policy, finalDelay: .seconds(20))
        var stopped = 0
        for (number, operation) in try fileOperations(workload).enumerated() {
            for kept in length == 1 ? partialWriteLengths(operation) : [partialWriteLengths(operation).count / 2] {
                await Task.yield()
                let scheduler = VirtualScheduler()
                let volume = MemoryVolume(scheduler)
                for next in number..<number + length {
                    volume.faults[next] = .error(next % 2 == 0 ? ENOSPC : EDQUOT, keeping: kept)
                }
                let context = "operations \(number) and \(length - 1) more, \(kept) bytes kept, \(policy)"
                do {
                    let result = try workload.run(on: volume, scheduler, try RecoveryResult(volume))
                    if result.failures.isEmpty {
                        #expect(result.closed == true, "\(context)")
                        #expect(result.durable == result.appended && result.rejected == 0, "\(context)")
                    } else {
                        stopped += 1
                        #expect(policy != .always && isSync(volume.log[volume.log.count - 1]), "\(context)")
                    }
                    for survival in [MemoryVolume.Survival.everything, .synced] {
                        let found = try RecoveryResult(volume.afterCrash(survival, scheduler))
                        if result.closed == true {
                            #expect(found.recordCount == result.appended, "\(survival), \(context)")
                        }
                        guard policy == .always || survival == .everything else { continue }
                        #expect(found.recordCount >= result.durable, "\(survival), \(context)")
                    }
                } catch {
                    Issue.record("\(error): \(context)")
                }
            }
        }
        #expect((stopped == 0) == (policy == .always))
    }

    /// The machine crashes one to four operations after a disk-full error.
    @Test(arguments: syncPolicies)
    func crashAfterDiskFullLosesNoDurableRecord(_ policy: SyncPolicy) async throws {
        let workload = Workload(policy: policy, finalDelay: .seconds(20))
        for (number, operation) in try fileOperations(workload).enumerated() {
            for distance in 1...4 {
                await Task.yield()
                let scheduler = VirtualScheduler()
                let volume = MemoryVolume(scheduler)
                volume.faults[number] = .error(ENOSPC, keeping: partialWriteLengths(operation).count / 2)
                volume.faults[number + distance] = distance % 2 == 0 ? .crashBefore : .crashAfter
                let context = "operation \(number), crash \(distance) later, \(policy)"
                do {
                    let result = try workload.run(on: volume, scheduler, try RecoveryResult(volume))
                    for survival in [MemoryVolume.Survival.everything, .synced, .some(seed: UInt64(number))] {
                        let found = try RecoveryResult(volume.afterCrash(survival, scheduler))
                        guard policy == .always || survival == .everything else { continue }
                        #expect(found.recordCount >= result.durable, "\(survival), \(context)")
                    }
                } catch {
                    Issue.record("\(error): \(context)")
                }
            }
        }
    }
}
