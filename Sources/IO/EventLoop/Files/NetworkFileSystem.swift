import ApusCLibuv

/// Whether a folder is on a disk of another machine.
public enum NetworkFileSystem {
    /// What it is called; nil: the folder is on this machine, as far as its kind tells.
    public static func name(of directory: String) -> String? {
        magicNumber(of: directory).flatMap { namesByMagicNumber[$0] }
    }

    /// Of any kind of file system, as `statfs(2)` lists them; nil: it cannot be told.
    public static func magicNumber(of directory: String) -> UInt64? {
        var request = uv_fs_t()
        defer { uv_fs_req_cleanup(&request) }
        guard uv_fs_statfs(nil, &request, directory, nil) == 0, let statistics = request.ptr else { return nil }
        return statistics.assumingMemoryBound(to: uv_statfs_t.self).pointee.f_type
    }

    /// By the numbers of `statfs(2)`.
    private static let namesByMagicNumber: [UInt64: String] = [
        0x6969: "NFS", 0xFF53_4D42: "CIFS", 0xFE53_4D42: "SMB", 0x517B: "SMB", 0x0102_1997: "9P", 0x00C3_6400: "Ceph",
        0x5346_414F: "AFS",
    ]
}
