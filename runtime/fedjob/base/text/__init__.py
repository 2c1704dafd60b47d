"""Text for people: made safe to print, formatted, matched and summarized.  PURE"""
