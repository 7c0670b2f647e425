package legible

// Deprecated: use [MaxLineBytes].
const Most = MaxLineBytes
