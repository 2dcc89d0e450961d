import ApusPrimitives
import Testing

@Suite struct NameSetTests {
    @Test func orderAndDuplicatesDoNotMatter() {
        let names: NameSet = ["b", "a", "b"]
        #expect(names.names == ["a", "b"] && names.contains("a") && !names.contains("c"))
        #expect(Set<NameSet>([names, ["a", "b"], ["a"], []]).count == 3)
        #expect(NameSet(listing: ["b", "a"]).listed == ["b", "a"] && NameSet(listing: ["b", "a"]) == names)
    }

    @Test func aCachedListIsFoundByItsBytesAnywhereInARequest() {
        let cache = NameSetCache()
        cache.insert(["a"], encodedAs: [9, 1, 2][1...])
        #expect(cache[[1, 2, 9][..<2]] == ["a"] && cache[[1, 3][...]] == nil)
    }

    @Test func aFullCacheIsEmptiedAndAHugeEntryIsNotStored() {
        let (cache, largest) = (MemoCache<Int, Int>(), Limits.memoCacheBytes / 8 - 256)
        for key in 1...8 { cache.insert(key, for: key, bytes: largest) }
        cache.insert(9, for: 9, bytes: largest + 1)
        #expect(cache[1] == 1 && cache[8] == 8 && cache[9] == nil)
        cache.insert(10, for: 10, bytes: 0)
        #expect(cache[1] == nil && cache[10] == 10)
    }
}
