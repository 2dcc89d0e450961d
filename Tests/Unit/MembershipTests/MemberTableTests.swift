import ApusPrimitives
import Testing

@testable import ApusMembership

@Suite struct MemberTableTests {
    func makeRecord(_ text: String, _ state: MemberState, since: Int64 = 0) -> MemberRecord {
        MemberRecord(id: id(text), profile: profile(text), state: state, since: Instant(nanoseconds: since))
    }

    @Test func rowsAreSortedByNameAndLiveMembersAreCounted() {
        var table = MemberTable()
        for text in ["c", "a", "b"] { table.insertOrReplace(makeRecord(text, .alive)) }
        table.insertOrReplace(makeRecord("b", .dead))
        #expect(table.rows.map(\.id.name.rawValue) == ["a", "b", "c"])
        #expect(table.livingCount == 2)
        #expect(table[name("b")]?.state == .dead)
        #expect(table[id("b", 11)] == nil)
        table.insertOrReplace(makeRecord("b", .alive))
        #expect(table.livingCount == 3)
    }

    @Test func oldestTombstoneIsEvictedFirst() {
        var table = MemberTable()
        table.insertOrReplace(makeRecord("living", .alive, since: -1))
        for number in 0...GossipLimits.tombstones {
            table.insertOrReplace(
                makeRecord("n\(number)", number % 2 == 0 ? .dead : .left, since: Int64(1000 - number)))
        }
        #expect(table.rows.count == GossipLimits.tombstones + 1)
        #expect(table[name("n\(GossipLimits.tombstones)")] == nil)
        #expect(table[name("n0")] != nil)
        #expect(table.livingCount == 1)
    }
}
