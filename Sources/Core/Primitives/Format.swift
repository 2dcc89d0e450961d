/// The version of all that nodes store and say to each other: the journal, the file `view`, gossip and links.
///
/// It moves only when bytes that an earlier version wrote, or reads, change. A new field does not change them: see
/// `ByteWriter.field`. A test compares the bytes of each version with those that were recorded when it came.
public enum Format {
    /// Of Apus 1.0: fields without numbers. It is read in journals and in the file `view`, and never written.
    public static let first: UInt16 = 1
    public static let current: UInt16 = 2
}
