/// A size-limited region that a `ByteReader` found in its input. Tests use these regions to fill every limit of every
/// format, wherever the limit is declared.
package struct BoundedRegion: Sendable {
    package enum Kind: Sendable {
        case text
        /// A list whose last element starts at the offset `last`.
        case list(last: Int)
        case number
        /// The length of a numbered field, which may contain other regions.
        case length
    }

    package var kind: Kind
    package var field: String
    package var limit: UInt64
    /// The byte range of the number itself, or of the length or count prefix.
    package var head: Range<Int>
    package var body: Range<Int>
}

extension ByteReader {
    /// Records a size-limited region for tests. Does nothing in release builds.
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
