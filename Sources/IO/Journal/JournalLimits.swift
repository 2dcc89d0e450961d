public import ApusPrimitives

extension Limits {
    /// The maximum size of one journal record.
    public static let journalRecordBytes = 32 << 20
    /// The maximum size of the records that are queued or being written, including framing. Above half of this limit
    /// the journal is congested, and beyond it appends are rejected.
    public static let journalBufferBytes = 128 << 20
    /// The maximum size in bytes of a record group (the records that are written together) if it contains more than one
    /// record.
    static let journalGroupBytes = 4 << 20
    /// The allowed range of segment sizes, in bytes. Sizes below 1 MiB are meant for tests, because they reserve little
    /// space for task outcomes when the disk is full.
    public static let journalSegmentBytes = 1024...(1 << 30)
    /// The maximum size of a segment file when reading. A segment can exceed its configured size by one oversized
    /// record.
    static let journalFileBytes = (1 << 30) + journalRecordBytes + 4096
    /// The maximum size of the file of clock corrections.
    static let journalClockFileBytes = 1 << 20
    /// The number of waiting completions at which the journal counts as congested.
    public static let journalWaiters = 65_536
    /// The maximum number of queued calls to `Volume.perform`. Further calls fail with EBUSY.
    static let volumeCalls = 4096
    /// The disk space, in bytes, that must remain free for other writers after space is reserved for a file. For a
    /// small reservation, the margin is reduced to one sixteenth of the reservation.
    static let volumeMarginBytes = 4 << 20
    /// The number of zero bytes that one write adds after the data of a journal segment, as padding for later appends.
    /// A record group that does not fit into the existing padding must wait for such a write.
    static let paddingBytes = 256 << 10
    /// The maximum number of file descriptors that a volume keeps open.
    static let volumeDescriptors = 4
}
