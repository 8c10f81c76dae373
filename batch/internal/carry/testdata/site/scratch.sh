# Fills the working directory with files of all kinds. Nothing between the gates can be repeated without a rollback.
set -e
mkdir -p made/deep old
echo deep >made/deep/$'odd \xff name'
mv made dir
echo 0 | tee count log old/a locked moved >dated
ln count hard
ln -s dir/deep link
mkfifo fifo
truncate -s 1G sparse
echo end >>sparse
touch -h -d 2001-02-03 dated link dir/deep
chmod 0 locked
chmod 750 dir
exec 3<>open
echo one >&3
gate 1
stat -c '%n %a %Y' dated link dir/deep
echo $(($(<count) + 1)) 1<>count
echo again >>log
echo two >&3
mkdir new
echo x | tee -a new/a >>fresh
rm -r old
mv moved dir
sed -i s/^/+/ dated
stat -c %a dir
chmod 700 dir
gate 2
find . -mindepth 1 -printf '%p %M %n %l\n' | sort
chmod 400 locked
cat hard log open new/a fresh link/* dir/moved dated locked
tail -c 4 sparse
(($(stat -c %b sparse) < 1000))
