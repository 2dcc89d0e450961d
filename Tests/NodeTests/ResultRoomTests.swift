import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusNodeCore

/// Large results take half of the room that their disk has for them and the journal.
@Suite struct ResultRoomTests {
    private static func room(_ bytes: Int, left: Int?) -> ResultCapacity {
        var room = ResultCapacity()
        room.bytes = bytes
        room.recordFreeBytes(left)
        return room
    }

    @Test func theBoundFollowsTheDisk() {
        #expect(Self.room(0, left: 10 << 30).limit == 5 << 30)
        #expect(Self.room(5 << 30, left: 5 << 30).limit == 5 << 30, "they do not lower it themselves")
        #expect(Self.room(4 << 30, left: 0).limit == 2 << 30)
        #expect(Self.room(0, left: nil).limit == Limits.storedResultBytes)
    }

    @Test func whatFitsIsTaken() {
        let room = Self.room(4 << 30, left: 6 << 30)
        #expect(room.fits(1 << 30) && !room.fits(1 << 30 + 1) && !room.isNearlyFull)
        #expect(Self.room(5 << 30, left: 5 << 30).isNearlyFull && !Self.room(5 << 30, left: 5 << 30).fits(1))
        var many = Self.room(0, left: 1 << 40)
        many.count = Limits.storedResults
        #expect(!many.fits(1))
    }

    /// All owners together leave room at the nodes that keep the copies.
    @Test func ownersShareIt() {
        let room = Self.room(0, left: 16 << 30)
        #expect(room.share(copies: 2, isArchived: true).bytes == 3 << 30)
        #expect(room.share(copies: 3, isArchived: true).count == 25_000)
    }

    @Test func whatOthersTakeFromTheDiskCostsNoResultsThatNobodyElseHas() {
        var room = Self.room(0, left: 16 << 30)
        room.recordFreeBytes(0)
        #expect(room.share(copies: 1, isArchived: true).bytes == 0)
        #expect(room.share(copies: 1, isArchived: false).bytes == 6 << 30)
    }

    /// Without a registry the files are all there is of these results.
    @Test func aStartOnAFullDiskCostsNoResults() {
        var room = Self.room(100 << 20, left: 0)
        #expect(room.share(copies: 2, isArchived: false).bytes >= 100 << 20)
        room.recordFreeBytes(1500 << 20)
        #expect(room.share(copies: 2, isArchived: false).bytes == 300 << 20)
    }
}
