import Testing

@testable import ApusNodeCore

@Suite struct MemoryBudgetTests {
    @Test(arguments: [
        ([], 100), ([500], 100), ([0, 0, 500], 100), ([10, 500, 500], 45), ([50, 50], 50), ([20, 10], 90),
    ])
    func smallLedgersLeaveTheirShareToLargeOnes(sizes: [Int], share: Int) {
        #expect(MemoryBudget.fairShare(of: 100, among: sizes) == share)
    }

    @Test(arguments: [128 << 20, 512 << 20, 1 << 40])
    func theResidentLimitsLeaveRoomForAllLedgers(limit: Int) {
        let budget = MemoryBudget(limit: limit)
        #expect(MemoryBudget.baseBytes + budget.bufferBytes + budget.storageBytes == limit)
        #expect(MemoryBudget.baseBytes + budget.admissionBytes < budget.residentBytesForTasks)
        #expect(MemoryBudget.baseBytes + budget.admissionBytes * 3 / 2 < budget.residentBytesForReplicas)
    }
}
