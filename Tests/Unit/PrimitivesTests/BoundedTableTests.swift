import Testing

@testable import ApusPrimitives

@Suite struct BoundedTableTests {
    private static func time(_ seconds: Int64) -> Instant { .zero + .seconds(seconds) }

    private static func makeTable(_ whenFull: BoundedTable<String, Int>.WhenFull) -> BoundedTable<String, Int> {
        BoundedTable("numbers", limit: 3, age: .seconds(10), whenFull: whenFull)
    }

    @Test func fullTableEvictsLeastRecentlySetEntry() {
        var table = Self.makeTable(.dropOldest)
        for (index, name) in ["a", "b", "c", "a", "d"].enumerated() {
            #expect(table.set(name, to: index, at: Self.time(Int64(index))) == true)
        }
        #expect(table.unexpiredEntries(at: Self.time(5)).map(\.key) == ["c", "a", "d"])
        #expect(table.value(of: "a", at: Self.time(5)) == 3 && table.value(of: "b", at: Self.time(5)) == nil)
        #expect(table.stats(at: Self.time(5)) == TableStats("numbers", entries: 3, limit: 3, dropped: 1))
    }

    @Test func fullRejectingTableAcceptsOnlyUpdatesUntilEntryExpires() {
        var table = Self.makeTable(.reject)
        for name in ["a", "b", "c"] { table.set(name, to: 1, at: Self.time(0)) }
        #expect(table.set("d", to: 1, at: Self.time(10)) == false)
        #expect(table.set("b", to: 2, at: Self.time(10)) == true)
        #expect(table.dropped == 1 && table.count == 3)
        #expect(table.value(of: "a", at: Self.time(10)) == 1 && table.value(of: "a", at: Self.time(11)) == nil)
        #expect(table.set("d", to: 1, at: Self.time(11)) == true)
        #expect(table.unexpiredEntries(at: Self.time(11)).map(\.key) == ["b", "d"])
    }

    @Test func renewResetsAgeAndChangeKeepsPosition() {
        var table = Self.makeTable(.dropOldest)
        for name in ["a", "b"] { table.set(name, to: 1, at: Self.time(0)) }
        table.resetExpiry(of: "a", at: Self.time(8))
        table.modifyValue(of: "b") { $0 = 5 }
        #expect(table.unexpiredEntries(at: Self.time(9)).map(\.value) == [5, 1])
        table.removeExpired(at: Self.time(12))
        #expect(table.unexpiredEntries(at: Self.time(12)).map(\.key) == ["a"])
        #expect(table.remove("a") == 1)
        table.set("c", to: 1, at: Self.time(12))
        #expect(table.count == 1 && table.value(of: "c", at: Self.time(12)) == 1)
    }

    /// Applies random operations to the table and to a plain list, and compares the two.
    @Test func tableMatchesListModel() {
        var random = SeededGenerator(seed: 7)
        var table = BoundedTable<UInt64, UInt64>("numbers", limit: 20, age: .seconds(30), whenFull: .dropOldest)
        var list: [(key: UInt64, value: UInt64, at: Int64)] = []
        for second in 0..<5000 as Range<Int64> {
            let key = random.next() % 40
            list.removeAll { second - $0.at > 30 || $0.key == key }
            if random.next() % 4 == 0 {
                table.remove(key)
            } else {
                table.set(key, to: UInt64(second), at: Self.time(second))
                list = list.suffix(19) + [(key, UInt64(second), second)]
            }
            let all = table.unexpiredEntries(at: Self.time(second))
            #expect(all.map(\.key) == list.map(\.key) && all.map(\.value) == list.map(\.value))
        }
    }

    @Test func rejectingTableWarnsAtEightyPercent() {
        var stats = TableStats("task_types", entries: 39, limit: 50, remedy: "remove one")
        #expect(stats.capacityWarning(ownerName: "node-1") == nil)
        stats.entries = 40
        #expect(
            stats.capacityWarning(ownerName: "node-1")
                == "node-1 has 40 task types and rejects new ones at the limit of 50; remove one")
        stats.remedy = nil
        #expect(stats.capacityWarning(ownerName: "node-1") == nil)
    }
}
