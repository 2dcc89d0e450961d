/// A size-limited region that a `ByteReader` found in its input. Tests use these regions to fill every limit of every
/// format, wherever the limit is declared.
@usableFromInline package struct BoundedRegion: Sendable {
    @usableFromInline package enum Kind: Sendable {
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
    @inlinable @inline(__always)
    mutating func recordBoundedRegion(
        _ kind: BoundedRegion.Kind, _ field: String, _ limit: some BinaryInteger, from start: Int, _ body: Range<Int>
    ) {
        #if DEBUG
        appendBoundedRegion(kind, field, UInt64(limit), from: start, body)
        #endif
    }

    #if DEBUG
    @usableFromInline
    mutating func appendBoundedRegion(
        _ kind: BoundedRegion.Kind, _ field: String, _ limit: UInt64, from start: Int, _ body: Range<Int>
    ) {
        boundedRegions?.append(
            BoundedRegion(kind: kind, field: field, limit: limit, head: start..<body.lowerBound, body: body))
    }
    #endif
}
