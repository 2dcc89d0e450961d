/// A part of a `ByteReader`'s input that has a size limit, such as a string or a list. The reader records these regions
/// so that tests can find every size limit of a format, and then build input that reaches each limit.
@usableFromInline package struct BoundedRegion: Sendable {
    @usableFromInline package enum Kind: Sendable {
        case text
        /// A list whose last element starts at the offset `last`.
        case list(last: Int)
        case number
        /// A length-prefixed numbered field, whose content may contain other regions.
        case length
    }

    package var kind: Kind
    package var field: String
    package var limit: UInt64
    /// The byte range of the region's length or count prefix. For a number, the byte range of the number itself.
    package var head: Range<Int>
    package var body: Range<Int>
}

extension ByteReader {
    /// Records a size-limited region for tests. Does nothing in release builds.
    @inlinable @inline(__always)
    mutating func recordBoundedRegion(
        _ kind: BoundedRegion.Kind, fieldName field: String, limit: some BinaryInteger, headOffset start: Int,
        bodyRange body: Range<Int>
    ) {
        #if DEBUG
        appendBoundedRegion(kind, fieldName: field, limit: UInt64(limit), headOffset: start, bodyRange: body)
        #endif
    }

    #if DEBUG
    @usableFromInline
    mutating func appendBoundedRegion(
        _ kind: BoundedRegion.Kind, fieldName field: String, limit: UInt64, headOffset start: Int,
        bodyRange body: Range<Int>
    ) {
        boundedRegions?.append(
            BoundedRegion(kind: kind, field: field, limit: limit, head: start..<body.lowerBound, body: body))
    }
    #endif
}
