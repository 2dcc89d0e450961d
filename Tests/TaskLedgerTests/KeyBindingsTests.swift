import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// What idempotency keys stand for, in little room.
@Suite struct KeyBindingsTests {
    private static func binding(_ name: KeyName, _ task: UInt64 = 1, until: Int64 = 1000) -> KeyBinding {
        KeyBinding(
            name: name, body: BodyDigest(high: 0, low: task), task: Sample.task(task), expiresAt: Sample.instant(until))
    }

    /// They look alike, or are nearly of the form that is packed; each is a key of its own.
    private static let names: [KeyName] = {
        let uuid = "0123abcd-0000-4000-8000-00000000000f"
        let texts = [
            uuid, uuid.uppercased(), "0123ABCD-0000-4000-8000-00000000000f", "01234567-0000-4000-8000-000000000000",
            "0123abcd-0000-4000-8000_00000000000f", String(uuid.dropLast()), uuid + "0", "cl\u{e9}", "cle\u{301}", "",
            "00000000-0000-0000-0000-000000000000", String(repeating: "k", count: 255),
        ]
        return texts.flatMap {
            [KeyName(key: $0), KeyName(key: $0, orderingKey: "o"), KeyName(key: $0, orderingKey: "")]
        }
    }()

    @Test func eachNameComesBackByteByByte() {
        var keys = KeyBindings()
        for (number, name) in Self.names.enumerated() { keys.bind(Self.binding(name, UInt64(number)), at: nil) }
        #expect(keys.count == Self.names.count)
        for (number, name) in Self.names.enumerated() {
            #expect(keys[name] == Self.binding(name, UInt64(number)))
            #expect(keys[name]?.name.key.utf8.elementsEqual(name.key.utf8) == true)
        }
    }

    /// Keys that client libraries make are most of them.
    @Test func aUUIDTakesLittleRoom() {
        #expect(MemoryLayout<KeyTable.Cell>.stride == 64)
        let uuid = KeyName(key: "0123abcd-0000-4000-8000-00000000000f")
        #expect(KeyBindings.cost(of: PackedKeyName(uuid)) < 100)
        let long = KeyName(key: String(repeating: "k", count: 255), orderingKey: String(repeating: "o", count: 255))
        #expect(KeyBindings.cost(of: PackedKeyName(long)) > 600)
    }

    /// Compared with a plain table: keys are bound, bound anew for another time, and given up.
    @Test(arguments: TestScale.sample(1...8 as ClosedRange<UInt64>, every: 8))
    func theyAreWhatAPlainTableWouldHave(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var keys = KeyBindings()
        var plain: [KeyName: KeyBinding] = [:]
        var now: Int64 = 0
        for step in 0..<6000 {
            // The number of keys rises and falls.
            now += Int64.random(in: 0...(step / 1500 % 2 == 0 ? 20 : 200), using: &random)
            let id = TaskID(high: UInt64.random(in: 0..<3000, using: &random), low: 0)
            let name = KeyName(
                key: id.high % 3 == 0 ? "\(id.high)" : "\(id)", orderingKey: id.high % 7 == 0 ? "o" : nil)
            let new = Self.binding(name, UInt64(step), until: now + Int64.random(in: 1...60_000, using: &random))
            keys.bind(new, at: nil)
            if plain[name].map({ $0.expiresAt < new.expiresAt }) ?? true { plain[name] = new }
            keys.prune(at: Sample.instant(now) + Limits.expiredKeyRetention, upTo: .max)
            plain = plain.filter { $0.value.expiresAt >= Sample.instant(now) }
        }
        #expect(keys.count == plain.count && plain.count > 100)
        for (name, binding) in plain { #expect(keys[name] == binding) }
        #expect(keys.cost == plain.keys.reduce(0) { $0 + KeyBindings.cost(of: PackedKeyName($1)) })
        var walked: [KeyBinding] = []
        for shard in 0...UInt8.max {
            var name: KeyName?
            repeat {
                var room = Bound(bytes: 300).budget
                let part = keys.nextBindings(of: KeyShard(rawValue: shard), after: name, budget: &room)
                #expect(part.bindings.count <= 5)
                walked += part.bindings
                name = part.isLast ? nil : part.bindings.last?.name
            } while name != nil
        }
        #expect(walked.count == plain.count && Set(walked) == Set(plain.values))
        keys.prune(at: .distantFuture, upTo: .max)
        #expect(keys.count == 0 && keys.cost == 0)
    }

    /// A part is taken from among many more than it has room for.
    @Test func aShardOfManyKeysIsWalkedInParts() {
        var keys = KeyBindings()
        let names = (0..<2000).map { KeyName(key: "\($0)", orderingKey: "o") }
        for name in names { keys.bind(Self.binding(name), at: nil) }
        let shard = names[0].shard
        var walked: [KeyName] = []
        var name: KeyName?
        repeat {
            var room = Bound(bytes: 1000).budget
            let part = keys.nextBindings(of: shard, after: name, budget: &room)
            walked += part.bindings.map(\.name)
            name = part.isLast ? nil : part.bindings.last?.name
            // What comes and goes meanwhile does not change the way.
            keys.bind(Self.binding(KeyName(key: "more \(walked.count)", orderingKey: "o")), at: nil)
        } while name != nil
        #expect(Set(walked).count == walked.count && Set(walked).isSuperset(of: names))
    }

    @Test func keysAreForgottenLongAfterTheirTime() {
        var keys = KeyBindings()
        for number in 0..<100 {
            let binding = KeyBinding(
                name: KeyName(key: "\(number)"), body: BodyDigest(high: 0, low: 0), task: Sample.task(UInt64(number)),
                expiresAt: Sample.instant(1000))
            keys.bind(binding, at: .zero)
        }
        #expect(keys.count == 100)
        for number in 100..<200 {
            let binding = KeyBinding(
                name: KeyName(key: "\(number)"), body: BodyDigest(high: 0, low: 0), task: Sample.task(UInt64(number)),
                expiresAt: Sample.instant(900_000))
            keys.bind(binding, at: Sample.instant(61_001))
        }
        #expect(keys.count == 100)
        #expect(keys[KeyName(key: "99")] == nil && keys[KeyName(key: "100")] != nil)
    }
}
