import ApusHistory
import ApusMutator
import ApusPrimitives
import ApusWire

@testable import ApusNodeCore

/// Generates valid bodies of a message without knowing its layout.
///
/// A body grows by random bytes, and the bytes that the decoder rejects are replaced. A body is kept if it sets a field
/// or selects an enum case that no earlier body did.
struct MessageSampler {
    private static let likelyBytes: [UInt8] = [0, 0, 0, 0, 0, 0, 0, 1, 1, 1, 1, 1, 1, 2, 2, 3, 4, 5]
    private static let maxBodyBytes = 800
    /// A body is abandoned after this many consecutive replacements that take the decoder no further.
    private static let maxReplacements = 80
    /// Sampling ends after this many consecutive bodies that are abandoned or have nothing new.
    private static let maxFruitlessBodies = 200

    /// These requests are one length-prefixed value, which random bytes cannot grow into.
    private static let historyRequests: [String: [UInt8]] = {
        func entry<Request, Reply>(_ call: Call<Request, Reply>, _ request: Request) -> (String, [UInt8]) {
            (AnyCodec(call.request, call.tag, "request").name, call.request.encode(call.tag, request, at: .zero).body)
        }
        guard let node = NodeName("n") else { return [:] }
        let (start, end) = (Timestamp(milliseconds: 3_600_000), Timestamp(milliseconds: 7_200_000))
        let query = HistoryQuery(from: start, until: end, resolution: .quarter, taskType: "t", queue: "q", by: .queue)
        let file = HistorySegmentFile(HistorySegment(at: start, node: node, process: 7), isDownsampled: true, size: 9)
        var search = ArchiveQuery(text: "x", limit: 5)
        (search.statuses, search.taskType, search.queue) = (6, "t", "q")
        return Dictionary(uniqueKeysWithValues: [
            entry(.historySegments, query), entry(.historySegmentPart, file),
            entry(.historySums, HistoryAggregateRequest(query, files: [file])), entry(.archivedTasks, search),
        ])
    }()

    let codec: AnyCodec
    private var random = Mutator([[]])

    init(_ codec: AnyCodec) { self.codec = codec }

    mutating func sample() -> [[UInt8]] {
        var bodies = Self.historyRequests[codec.name].map { [$0] } ?? []
        var coveredPaths: Set<String> = []
        var fruitlessCount = 0
        while fruitlessCount < Self.maxFruitlessBodies {
            fruitlessCount += 1
            let earlier = bodies.isEmpty ? [] : bodies[random.randomInt(below: bodies.count)]
            let prefix = Array(earlier.prefix(random.randomInt(below: earlier.count + 1)))
            guard let bytes = complete(prefix), let body = try? codec.reencode(bytes).bytes,
                let (value, again) = try? codec.reencode(body), again == body
            else { continue }
            let paths = Set(Leaf.all(in: value).filter { !$0.isZero }.map(\.path))
            guard bodies.isEmpty || !paths.isSubset(of: coveredPaths) else { continue }
            bodies.append(body)
            coveredPaths.formUnion(paths)
            fruitlessCount = 0
        }
        return bodies
    }

    private mutating func complete(_ prefix: [UInt8]) -> [UInt8]? {
        var (furthest, candidate, replacements) = (prefix, prefix, 0)
        while replacements < Self.maxReplacements, candidate.count < Self.maxBodyBytes {
            for _ in 0...random.randomInt(below: 8) { candidate += randomBytes() }
            var reader = ByteReader(candidate)
            do {
                _ = try codec.read(&reader)
                return Array(candidate.prefix(reader.offset))
            } catch WireError.truncated {
                continue
            } catch {
                replacements = reader.offset > furthest.count + 2 ? 0 : replacements + 1
                if reader.offset >= furthest.count { furthest = Array(candidate.prefix(reader.offset)) }
                candidate = furthest.dropLast(1 + random.randomInt(below: 1 + replacements / 4))
            }
        }
        return nil
    }

    /// Returns a short name, a small fixed-width number, or one byte, which is mostly a valid count, flag or enum case.
    private mutating func randomBytes() -> [UInt8] {
        switch random.randomInt(below: 24) {
        case 0, 1, 2: [1, UInt8(ascii: "a") + UInt8(random.randomInt(below: 26))]
        case 3: [0, 0, 0, 0, 0, 0, 0, UInt8(random.randomInt(below: 4))]
        case 4: [UInt8(random.randomInt(below: 40))]
        default: [Self.likelyBytes[random.randomInt(below: Self.likelyBytes.count)]]
        }
    }
}

/// A number, text or enum case in a decoded message.
struct Leaf {
    /// The names of the properties and enum cases that lead to the value.
    let path: String
    let text: String

    var isZero: Bool { ["0", "false", "x"].contains(text) }

    /// Returns the leaves in the order of their properties' declarations. Text and bytes are written in hexadecimal.
    static func all(in value: Any, at path: String = "") -> [Leaf] {
        if type(of: value) == [UInt8].self, let bytes = value as? [UInt8] {
            return [Leaf(path: path, text: "x" + hexadecimal(bytes))]
        }
        // A name set also stores a hash, which differs between processes.
        if let names = value as? NameSet { return all(in: names.listed, at: path) }
        if let shard = value as? KeyShard { return [Leaf(path: path, text: "\(shard.number)")] }
        if let text = value as? String { return [Leaf(path: path, text: "x" + hexadecimal(Array(text.utf8)))] }
        if value is any BinaryInteger || value is Bool || value is Double {
            return [Leaf(path: path, text: "\(value)")]
        }
        let mirror = Mirror(reflecting: value)
        // A task's spec also stores two values that it derives from its fields.
        let derived: [String?] = mirror.descendant("storedPayload") == nil ? [] : ["cost", "kind"]
        let children = mirror.children.filter { !derived.contains($0.label) }
            .map { all(in: $0.value, at: path + "." + ($0.label ?? "")) }
        switch mirror.displayStyle {
        case .enum:
            let name = mirror.children.first?.label ?? "\(value)".filter { $0.isLetter || $0.isNumber }
            return [Leaf(path: path + "." + name, text: name)] + children.joined()
        case .set, .dictionary:
            return Array(children.sorted { $0.map(\.text).lexicographicallyPrecedes($1.map(\.text)) }.joined())
        default: return Array(children.joined())
        }
    }
}

func hexadecimal(_ bytes: [UInt8]) -> String { bytes.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined() }
