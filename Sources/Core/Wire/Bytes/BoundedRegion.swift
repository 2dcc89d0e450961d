/// A part of some bytes that a bound holds for, as a reader has met it. So tests can fill each bound of each format, whoever declares it.
package struct BoundedRegion: Sendable {
    package enum Kind: Sendable {
        case text
        /// The last element begins there.
        case list(last: Int)
        case number
        /// Of a numbered field, in which others may be.
        case length
    }

    package var kind: Kind
    package var field: String
    package var limit: UInt64
    /// The number itself, or how many bytes or elements follow.
    package var head: Range<Int>
    package var body: Range<Int>
}

extension ByteReader {
    /// Nothing in other than debug builds.
    @inline(__always)
    mutating func recordBoundedRegion(
        _ kind: BoundedRegion.Kind, _ field: String, _ limit: some BinaryInteger, from start: Int, _ body: Range<Int>
    ) {
        #if DEBUG
        boundedRegions?.append(
            BoundedRegion(kind: kind, field: field, limit: UInt64(limit), head: start..<body.lowerBound, body: body))
        #endif
    }
}
