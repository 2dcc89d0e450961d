import ApusPrimitives
import ApusWire
import Testing

/// Fills every bounded text, list and number of the stored and sent formats to its limit, and one above. The cases are
/// not listed by hand: the reader records the bounded regions that it finds in the golden samples.
@Suite struct BoundedRegionTests {
    private static let now = Instant(nanoseconds: 1)

    private struct Case {
        let sample: GoldenSample
        let bytes: [UInt8]
        let bounded: BoundedRegion
        /// The numbered fields that contain the region, innermost first. Their lengths grow with the region.
        let enclosingFields: [BoundedRegion]
    }

    private static func collectCases() throws -> [Case] {
        var known: Set<String> = []
        var cases: [Case] = []
        for sample in GoldenSamples.all {
            var writer = ByteWriter(now: now)
            sample.write(&writer)
            var reader = ByteReader(writer.bytes[...], now: now)
            reader.boundedRegions = []
            _ = try sample.decodesToValue(&reader)
            let all = reader.boundedRegions ?? []
            for bounded in all {
                if case .length = bounded.kind { continue }
                guard known.insert("\(bounded.field) \(bounded.limit)").inserted else { continue }
                let enclosingFields = all.filter { other in
                    guard case .length = other.kind else { return false }
                    return other.body.lowerBound <= bounded.head.lowerBound
                        && bounded.body.upperBound <= other.body.upperBound
                }
                cases.append(
                    Case(
                        sample: sample, bytes: writer.bytes, bounded: bounded,
                        enclosingFields: enclosingFields.sorted { $0.body.count < $1.body.count }))
            }
        }
        return cases
    }

    private static func varint(_ value: UInt64) -> [UInt8] {
        var writer = ByteWriter()
        writer.writeVarint(value)
        return writer.bytes
    }

    /// Returns the sample's bytes with the region's length, element count or value set to `count`.
    private static func encodeFilled(_ test: Case, to count: UInt64) -> [UInt8] {
        let (bytes, bounded) = (test.bytes, test.bounded)
        var body = Array(bytes[bounded.body])
        switch bounded.kind {
        case .text: body = Array(repeating: body.last ?? UInt8(ascii: "a"), count: Int(count))
        case .list(let last):
            let element = bytes[last..<bounded.body.upperBound]
            let present = Int(reading: bytes[bounded.head])
            for _ in present..<max(present, Int(count)) { body += element }
        case .number, .length: break
        }
        var result = bytes
        result.replaceSubrange(bounded.head.lowerBound..<bounded.body.upperBound, with: varint(count) + body)
        var growth = result.count - bytes.count
        for field in test.enclosingFields {
            let length = varint(UInt64(field.body.count + growth))
            result.replaceSubrange(field.head, with: length)
            growth += length.count - field.head.count
        }
        return result
    }

    @Test func valueAtLimitRoundTripsAndOneOverIsRejected() throws {
        let cases = try Self.collectCases()
        #expect(cases.count > 80)
        for test in cases {
            let name = "\(test.bounded.field) of \(test.sample.name)"
            let full = Self.encodeFilled(test, to: test.bounded.limit)
            var reader = ByteReader(full[...], now: Self.now)
            do throws(WireError) {
                let again = try test.sample.reencode(&reader)
                // Lists are not compared, because the decoder drops duplicate parents and set elements.
                if case .list = test.bounded.kind {} else { #expect(again == full, "\(name) at its bound") }
            } catch {
                // The filled value may be inconsistent in other ways, but the limit must not be the reason for the
                // error.
                #expect(error != .tooLarge(test.bounded.field) && error != .truncated, "\(name) at its bound: \(error)")
            }
            #expect(throws: WireError.tooLarge(test.bounded.field), "\(name), one above its bound") {
                let above = Self.encodeFilled(test, to: test.bounded.limit + 1)
                var reader = ByteReader(above[...], now: Self.now)
                _ = try test.sample.decodesToValue(&reader)
            }
        }
    }
}

extension Int {
    fileprivate init(reading bytes: ArraySlice<UInt8>) {
        var reader = ByteReader(bytes, now: .zero)
        self = (try? reader.readVarint()).map { Int($0) } ?? 0
    }
}
