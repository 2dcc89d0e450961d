import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusNodeCore

/// Tests that large results use at most half of the disk space that they share with the journal.
@Suite struct ResultCapacityTests {
    private static func makeCapacity(_ bytes: Int, freeBytes: Int?) -> ResultCapacity {
        var capacity = ResultCapacity()
        capacity.bytes = bytes
        capacity.recordFreeBytes(freeBytes)
        return capacity
    }

    @Test func limitFollowsFreeDiskSpace() {
        #expect(Self.makeCapacity(0, freeBytes: 10 << 30).limit == 5 << 30)
        #expect(
            Self.makeCapacity(5 << 30, freeBytes: 5 << 30).limit == 5 << 30,
            "stored results do not lower their own limit")
        #expect(Self.makeCapacity(4 << 30, freeBytes: 0).limit == 2 << 30)
        #expect(Self.makeCapacity(0, freeBytes: nil).limit == Limits.storedResultBytes)
    }

    @Test func resultsFitUpToTheByteAndCountLimits() {
        let capacity = Self.makeCapacity(4 << 30, freeBytes: 6 << 30)
        #expect(
            capacity.hasSpace(forBytes: 1 << 30) && !capacity.hasSpace(forBytes: 1 << 30 + 1) && !capacity.isNearlyFull)
        #expect(
            Self.makeCapacity(5 << 30, freeBytes: 5 << 30).isNearlyFull
                && !Self.makeCapacity(5 << 30, freeBytes: 5 << 30).hasSpace(forBytes: 1))
        var many = Self.makeCapacity(0, freeBytes: 1 << 40)
        many.count = Limits.storedResults
        #expect(!many.hasSpace(forBytes: 1))
    }

    /// The shares of all owners together must leave free space on the nodes that store the replicas.
    @Test func capacityIsSharedAmongOwners() {
        let capacity = Self.makeCapacity(0, freeBytes: 16 << 30)
        #expect(capacity.fileQuota(replicaCount: 2, isAlsoInRegistry: true).bytes == 3 << 30)
        #expect(capacity.fileQuota(replicaCount: 3, isAlsoInRegistry: true).count == 25_000)
    }

    @Test func shrinkingDiskDoesNotEvictUnarchivedResults() {
        var capacity = Self.makeCapacity(0, freeBytes: 16 << 30)
        capacity.recordFreeBytes(0)
        #expect(capacity.fileQuota(replicaCount: 1, isAlsoInRegistry: true).bytes == 0)
        #expect(capacity.fileQuota(replicaCount: 1, isAlsoInRegistry: false).bytes == 6 << 30)
    }

    /// Without a registry, the files are the only copies of these results.
    @Test func startingOnAFullDiskEvictsNoResults() {
        var capacity = Self.makeCapacity(100 << 20, freeBytes: 0)
        #expect(capacity.fileQuota(replicaCount: 2, isAlsoInRegistry: false).bytes >= 100 << 20)
        capacity.recordFreeBytes(1500 << 20)
        #expect(capacity.fileQuota(replicaCount: 2, isAlsoInRegistry: false).bytes == 300 << 20)
    }

    @Test(arguments: [0, 100 << 20, 5 << 30]) func freeingTheMissingBytesEndsTheWarning(bytes: Int) {
        let enough = 26 << 20 + Self.makeCapacity(bytes, freeBytes: 26 << 20).missingBytes
        #expect(!Self.makeCapacity(bytes, freeBytes: enough).isNearlyFull)
        #expect(Self.makeCapacity(bytes, freeBytes: enough - 8).isNearlyFull)
    }
}
